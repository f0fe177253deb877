/*
 * credentials.h - finds credentials for requests and renews them (private to the plugin).
 *
 * The plugin uses the first source that is configured, in the order of AWS's own tools:
 * the settings s3.access_key_id and s3.secret_access_key (with s3.session_token);
 * s3.profile; AWS_ACCESS_KEY_ID and its companions; a profile's role; a web-identity
 * token (AWS_WEB_IDENTITY_TOKEN_FILE, AWS_ROLE_ARN); the profile's keys; a container's
 * role (AWS_CONTAINER_CREDENTIALS_*); the instance's role.
 *
 *   sources.c  chooses the source     profile.c  reads the shared files
 *   fetch.c    asks the source        sts.c      asks STS for a role's credentials
 *   keeper.c   renews them in time
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef S3_CREDENTIALS_H
#define S3_CREDENTIALS_H

#include <stdlib.h>

#include "address.h"
#include "http_common/http_renewal.h"

#define CREDENTIALS_ID_ROOM 256
#define CREDENTIALS_SECRET_ROOM 512
#define CREDENTIALS_TOKEN_ROOM 8192
#define CREDENTIALS_PATH_ROOM 1024
#define CREDENTIALS_ARN_ROOM 512

struct credentials {
    char id[CREDENTIALS_ID_ROOM];
    char secret[CREDENTIALS_SECRET_ROOM];
    char token[CREDENTIALS_TOKEN_ROOM]; /* "" for permanent keys */
    int64_t expires_ms;                 /* 0: unknown or never */
};

enum credentials_kind {
    CREDENTIALS_FIXED,     /* known when the store is opened: settings or environment */
    CREDENTIALS_FILES,     /* keys of a profile in the shared files */
    CREDENTIALS_IDENTITY,  /* a role's, from STS, for a token in a file */
    CREDENTIALS_CONTAINER, /* of a task or pod (ECS, EKS) */
    CREDENTIALS_METADATA   /* of the instance */
};

struct credentials_role {
    char arn[CREDENTIALS_ARN_ROOM], session[128];
    char external_id[1232], duration[16]; /* "": not set */
};

#define CREDENTIALS_ROLES_MOST 4u
/* Where to get credentials.  credentials_choose() fills it; constant afterwards. */
struct credentials_source {
    enum credentials_kind kind;
    char words[320]; /* "the environment", for messages */
    struct credentials fixed;
    char credentials_file[CREDENTIALS_PATH_ROOM], config_file[CREDENTIALS_PATH_ROOM];
    char profile[128];                      /* whose keys to use */
    char token_file[CREDENTIALS_PATH_ROOM]; /* the web identity's, or the container's */
    char token[CREDENTIALS_TOKEN_ROOM];     /* the container's, if it is not in a file */
    struct credentials_role identity;       /* for CREDENTIALS_IDENTITY */
    /* Roles to assume with the credentials of the source, starting with the last one. */
    struct credentials_role role[CREDENTIALS_ROLES_MOST];
    unsigned n_roles;
    char sts_url[512], region[64], container_url[ADDRESS_URL_ROOM], metadata_url[512];
};

/* The settings; "": not set. */
struct credentials_settings {
    const char *access_key_id, *secret_access_key, *session_token, *profile;
};

/* --- sources.c ---------------------------------------------------------------------- */

/*
 * Chooses the source.  If `region` and `endpoint` are "", also fills them from the
 * profile.  INVALID: half of a pair of settings, a missing profile, or one that cannot be
 * used.
 */
t4_status credentials_choose(const struct t4_host *host, struct t4_call *call,
                             const struct credentials_settings *settings,
                             struct credentials_source *out, char *region,
                             size_t region_room, char *endpoint, size_t endpoint_room);
/* Call it when the region is known. */
void credentials_choose_sts(struct credentials_source *source, const char *region);

/* --- profile.c ---------------------------------------------------------------------- */

/* One profile of both files; "": not set.  The credentials file has priority. */
struct profile {
    char id[CREDENTIALS_ID_ROOM], secret[CREDENTIALS_SECRET_ROOM];
    char token[CREDENTIALS_TOKEN_ROOM];
    char region[64], endpoint[512], token_file[CREDENTIALS_PATH_ROOM];
    struct credentials_role role;
    char source_profile[128], credential_source[64], mfa_serial[256];
    char unusable[32];    /* the name of an unsupported way to get credentials */
    char malformed[1200]; /* file, line and reason of the first syntax error */
    bool found;           /* the profile exists */
};
/* The caller must wipe *p.  A missing file counts as empty. */
t4_status profile_read(const struct t4_host *host, struct t4_call *call,
                       const struct credentials_source *source, const char *name,
                       struct profile *p);

/* --- fetch.c, sts.c ----------------------------------------------------------------- */

/* One fetch. */
struct fetch {
    const struct t4_host *host;
    struct http_client *client;
    struct t4_call *call;
    const struct credentials_source *source;
    struct http_renewal *renewal;
    bool is_early; /* the old credentials are still valid */
};
/* Like host->fail(), but also keeps the text. */
t4_status fetch_fail(struct fetch *f, t4_status st, const char *message,
                     const char *detail, const char *hint);
/*
 * Returns the call's status when a service does not answer: TIMEOUT only if the call's
 * own time is over.
 */
t4_status fetch_silence(const struct fetch *f, t4_status st);

/* Fetches from the source once.  Errors were reported, without secrets. */
t4_status credentials_fetch(struct fetch *f, struct credentials *out);

/* Gets the role's credentials with those in *c, and replaces them. */
t4_status sts_assume(struct fetch *f, const struct credentials_role *role,
                     struct credentials *c);
/* The same with a web-identity token; the caller must wipe the token. */
t4_status sts_identify(struct fetch *f, const struct credentials_role *role,
                       const char *token, struct credentials *out);

/* --- keeper.c ----------------------------------------------------------------------- */

/* The current credentials of a store; any thread. */
struct credentials_keeper;
struct credentials_keeper *credentials_keep(const struct t4_host *host,
                                            struct http_client *client,
                                            const struct credentials_source *source);
void credentials_forget(struct credentials_keeper *keeper); /* wipes and frees */
/*
 * Copies valid credentials, and fetches them if needed; renews them in time.  The caller
 * must wipe *out.  TIMEOUT, CANCELLED, or the error of the fetch: nothing was sent to the
 * store.
 */
t4_status credentials_get(struct credentials_keeper *keeper, struct t4_call *call,
                          struct credentials *out);
/* The store refused the credentials with this id: the next call fetches new ones. */
void credentials_refused(struct credentials_keeper *keeper, const char *id);
const char *credentials_words(const struct credentials_keeper *keeper);

static inline const char *
environment(const char *name)
{
    const char *value = getenv(name);

    return value != NULL ? value : "";
}

#endif
