/*
 * own_certificate.c - see own_certificate.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/own_certificate.h"

#include <string.h>
#include <time.h>

#include "api/tls/tls.h"
#include "doctor/doctor.h"
#include "fleet/catalog/record.h"

static T4__V1__Finding *
own_finding(const struct invocation *v)
{
    const struct client_flags *c = &v->client;
    json_t *o = c->tls != NULL
                    ? doctor_own_certificate(tls_client_end(c->tls) - time(NULL))
                    : NULL;
    T4__V1__Finding *f;

    if (o == NULL)
        return NULL;
    f = pool_alloc(v->pool, sizeof *f);
    t4__v1__finding__init(f);
    f->check = pool_printf(v->pool, "%s", member_text(o, "check"));
    f->severity = pool_printf(v->pool, "%s", member_text(o, "severity"));
    f->text = pool_printf(v->pool, "%s", member_text(o, "text"));
    f->advice = pool_printf(v->pool, "%s", member_text(o, "advice"));
    f->subject = pool_printf(v->pool, "this command");
    f->command = pool_printf(v->pool, "t4 doctor");
    json_decref(o);
    return f;
}

T4__V1__DiagnoseResponse *
with_own_certificate(const struct invocation *v, const T4__V1__DiagnoseResponse *r)
{
    T4__V1__DiagnoseResponse *all = pool_alloc(v->pool, sizeof *all);
    T4__V1__Finding *own = own_finding(v);
    size_t at = 0;

    *all = *r;
    if (own == NULL)
        return all;
    while (at < r->n_findings && strcmp(r->findings[at]->severity, "critical") == 0)
        at++;
    all->findings = pool_alloc(v->pool, ++all->n_findings * sizeof *all->findings);
    for (size_t i = 0; i < r->n_findings; i++)
        all->findings[i + (i >= at)] = r->findings[i];
    all->findings[at] = own;
    return all;
}
