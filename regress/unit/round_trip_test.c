/*
 * round_trip_test.c - every stored record decodes to what was encoded, with every combination of
 * its optional parts.  round_trip.h explains how a case is written.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "round_trip.h"

#include "base/memory.h"
#include "base/units.h"
#include "data/accounts/quota.h"
#include "data/accounts/signers.h"
#include "data/checkpoint/checkpoint_int.h"
#include "data/checkpoint/expiry.h"
#include "data/copier/image.h"
#include "data/lease/lease.h"
#include "data/script/receipt.h"
#include "data/script/record.h"
#include "data/scrub/overdue.h"
#include "fleet/catalog/record.h"
#include "format/ages.h"
#include "format/archive.h"
#include "format/branch_limits.h"
#include "format/entry.h"
#include "format/forgotten.h"
#include "format/mark.h"
#include "format/merges.h"
#include "format/mirror_record.h"
#include "format/removals.h"
#include "format/restored.h"
#include "format/scrub_record.h"
#include "format/servers.h"
#include "format/site.h"
#include "format/sst/sst.h"
#include "format/standby_report.h"
#include "format/text.h"
#include "format/transit.h"
#include "format/unfinished.h"
#include "format/voters.h"
#include "log/leadership/leadership_int.h"
#include "log/objectlog/uploads.h"
#include "log/wal/frame_int.h"
#include "node/core/core_int.h"
#include "node/keeper/erasure_int.h"
#include "recover/reseed/donor_int.h"
#include "scratch.h"
#include "tools/backup/backup.h"

/* For a record that is one table of lines. */
#define AS_TEXT(record, sent)                                                            \
    do {                                                                                 \
        typeof(*(sent)) got = {0};                                                       \
                                                                                         \
        text_encode(&wire, &(record), sent);                                             \
        OK(text_decode(WIRE, &(record), &got));                                          \
        SAME(sent, &got);                                                                \
    } while (0)

/* --- parts of several formats ------------------------------------------------------- */

static void
fill_buffer(struct buffer *b, struct t4_slice bytes)
{
    *b = (struct buffer){.data = (uint8_t *)bytes.data, .len = bytes.len};
    UNSENT(b->capacity);
}

static void
fill_checkpoint(struct checkpoint_object *c)
{
    c->compacted = chance_below(&dice, 2) ? c->compacted : -1;
    c->n_runs = NONE_FEW_OR(CHECKPOINT_RUNS_MAX);
    USED(c->run, c->n_runs);
    for (uint32_t i = 0; i < c->n_runs; i++)
        c->run[i].is_base = i + 1 == c->n_runs && chance_below(&dice, 2);
}

/* --- the log and the engine --------------------------------------------------------- */

static void
log_entry(void)
{
    struct entry *e = SOME(struct entry), got;
    struct mutation *m = SOME(struct mutation), got_mutation;
    bool is_user, has_value, has_origin = OPTION(), has_id = has_origin && OPTION();
    struct byte_reader r;

    e->kind = EACH_OF(ENTRY_NORMAL, ENTRY_RESET);
    ONLY_IF(e->kind != ENTRY_NORMAL, e->compact_revision);
    ONLY_IF(e->kind == ENTRY_RESET, e->reset);
    e->origin.via = has_origin ? (uint8_t)ANY_OF(VIA_API, UINT8_MAX) : VIA_NONE;
    e->origin.user = bytes_if(has_origin && OPTION());
    e->origin.request_id = bytes_if(has_origin && OPTION());
    e->origin.name = bytes_if(has_origin && OPTION());
    ABSENT(e->origin.certified); /* it would come back as the user */
    e->origin.id.is_cutoff = has_id && OPTION();
    e->origin.id.term = e->term;
    ONLY_IF(has_id, e->origin.id.sender);
    ONLY_IF(has_id, e->origin.id.serial);
    ONLY_IF(has_id, e->origin.id.term);
    e->result = bytes_if(has_id && OPTION());
    e->mutations = 2;

    m->space = ONE_OF(SPACE_KEYS, SPACE_SYSTEM, SPACE_ATTACHMENTS);
    is_user = m->space == SPACE_KEYS;
    has_value = OPTION();
    m->flags = !has_value ? MUTATION_TOMBSTONE
               : is_user  ? ONE_OF(0u, MUTATION_CREATES, MUTATION_RECREATES,
                                   MUTATION_TRIGGER_UPDATES)
                          : 0;
    m->key = BYTES();
    m->value = bytes_if(has_value && OPTION());
    m->lease = -m->lease;
    ONLY_IF(is_user && has_value, m->create_revision);
    ONLY_IF(is_user && has_value, m->version);
    ONLY_IF(is_user && has_value, m->lease);

    entry_encode_head(&wire, e);
    entry_add(&wire, m);
    entry_add(&wire, m);
    r = reader_of(WIRE);
    assert_true(entry_decode_head(&r, &got));
    SAME(e, &got);
    for (uint32_t i = 0; i < got.mutations; i++) {
        assert_true(entry_next(&r, &got_mutation));
        SAME(m, &got_mutation);
    }
    assert_true(entry_end(&r));
}

static void
engine_record(void)
{
    struct version *v = SOME(struct version), got;
    struct t4_slice key = record_key("ka");
    bool has_value = OPTION();

    UNSENT(v->stamp), UNSENT(v->change); /* in the key; only in the log */
    v->flags = has_value ? 0 : VERSION_TOMBSTONE;
    v->value = bytes_if(has_value && OPTION());
    v->lease = -v->lease;
    ONLY_IF(has_value, v->create_revision);
    ONLY_IF(has_value, v->version);
    ONLY_IF(has_value, v->lease);
    record_value_encode(&wire, key, v);
    assert_true(record_verify(key, WIRE) && record_value_decode(WIRE, &got));
    SAME(v, &got);
}

/* --- records of space 's' ----------------------------------------------------------- */

static void
eras(void)
{
    struct era_list *l = SOME(struct era_list);

    fill_eras(l, ONE_OF(1u, ERAS_MAX), false);
    THERE_AND_BACK(eras, l, true);
}

static void
eras_as_text(void)
{
    struct era_list *l = SOME(struct era_list), got = {0};
    struct text_reader r;

    fill_eras(l, ONE_OF(1u, ERAS_MAX), true);
    text_begin(&wire, "t4-eras", 1);
    eras_write_lines(&wire, l);
    text_end(&wire);
    text_open(&r, WIRE, "t4-eras", &(unsigned){0});
    eras_read_lines(&r, &got);
    assert_true(text_close(&r));
    SAME(l, &got);
}

static void
voters(void)
{
    struct voters_record *v = SOME(struct voters_record);

    FLAGS(&v->is_open);
    v->n = NONE_FEW_OR(VOTERS_MAX);
    USED(v->voter, v->n);
    THERE_AND_BACK(voters, v, true);
}

static void
receipt(void)
{
    struct receipt *r = SOME(struct receipt);
    struct receipt_total *t = SOME(struct receipt_total), total;
    struct byte_reader in;

    UNSENT(r->id), UNSENT(r->account), UNSENT(r->refusal); /* the id is the key */
    r->result = bytes_if(OPTION());
    THERE_AND_BACK(receipt, r, true);
    buffer_clear(&wire);
    receipt_total_encode(&wire, t);
    in = reader_of(WIRE);
    receipt_total_decode(&in, &total);
    SAME(t, &total);
}

static void
mark(void)
{
    struct mark *m = SOME(struct mark);

    m->user = bytes_if(OPTION());
    m->text = bytes_if(OPTION());
    THERE_AND_BACK(mark_record, m, true);
}

static void
merges(void)
{
    struct merge_record *r = SOME(struct merge_record);

    r->state = MANY(struct merged_state, r->n = NONE_FEW_OR(9));
    for (struct merged_state *s = r->state; s < r->state + r->n; s++) {
        s->how = ANY_OF(MERGED_CONTINUED, MERGED_UNDONE);
        if (s->how < MERGED_OTHER || (s->how == MERGED_OTHER && OPTION()))
            s->began = 0;
        SLICES(&s->lo, &s->hi);
    }
    THERE_AND_BACK(merge_record, r, true, merge_record_free(&got));
}

static void
mirror(void)
{
    struct mirror_record *r = SOME(struct mirror_record);

    r->phase = EACH_OF(MIRROR_COPYING, MIRROR_FORCED);
    FLAGS(&r->has_diverged);
    THERE_AND_BACK(mirror_record, r, true);
}

static void
lease(void)
{
    int64_t ttl = ONE_OF(LEASE_TTL_MAX, 1, (int64_t)ANY_OF(2, 9999)), got_ttl, got_left;
    bool rests = OPTION();
    int64_t left = rests ? ttl : ONE_OF(ttl, ttl / 2, 0);
    struct t4_slice owner = bytes_if(OPTION());

    if (rests)
        lease_value_encode_resting(&wire, ttl, owner);
    else
        lease_value_encode(&wire, ttl, left, owner);
    assert_true(lease_value_decode(WIRE, &got_ttl, &got_left));
    assert_true(got_ttl == ttl && got_left == left && lease_value_rests(WIRE) == rests &&
                slice_equal(lease_value_owner(WIRE), owner));
}

static void
accounts(void)
{
    struct auth_state *state = SOME(struct auth_state), got_state;
    struct auth_user *user = SOME(struct auth_user), got_user;
    struct auth_role *role = SOME(struct auth_role), got_role;
    uint64_t *revoked_ms = SOME(uint64_t), got_ms;
    struct auth_records list = {0};

    FLAGS(&state->enabled, &user->no_password);
    SLICES(&user->name, &user->password_hash, &role->name);
    SLICE_LIST(user, roles);
    role->permissions = MANY(struct auth_permission, role->n_permissions = ANY_OF(0, 3));
    for (size_t i = 0; i < role->n_permissions; i++)
        SLICES(&role->permissions[i].key, &role->permissions[i].range_end);
    auth_records_put_state(&list, state);
    auth_records_put_user(&list, user);
    auth_records_put_role(&list, role);
    auth_records_put_revocation(&list, user->name, *revoked_ms);
    assert_true(auth_state_decode(list.at[0].value, &got_state) &&
                auth_user_decode(user->name, list.at[1].value, &got_user) &&
                auth_role_decode(role->name, list.at[2].value, &got_role) &&
                auth_revocation_decode(list.at[3].value, &got_ms));
    SAME(state, &got_state), SAME(user, &got_user), SAME(role, &got_role);
    SAME(revoked_ms, &got_ms);
    mem_free(got_user.roles);
    mem_free(got_role.permissions);
    auth_records_free(&list);
}

static void
grant(void)
{
    struct auth_permission *p = SOME(struct auth_permission);
    struct t4_slice name = BYTES();
    size_t skip = strlen(ACCOUNTS_GRANT_PREFIX);
    bool revokes = chance_next(&dice) % 2, got_revokes;
    struct auth_records list = {0};
    struct auth_role got;

    SLICES(&p->key, &p->range_end);
    auth_records_put_grant(&list, name, chance_next(&dice), p, revokes);
    assert_true(
        auth_grant_decode(slice_of(list.at->key.data + skip, list.at->key.len - skip),
                          list.at->value, &got, &got_revokes));
    assert_true(slice_equal(got.name, name) && got_revokes == revokes);
    SAME(p, got.permissions);
    mem_free(got.permissions);
    auth_records_free(&list);
}

static void
signers(void)
{
    size_t n = ONE_OF(1u, 3, SIGNERS_MAX);
    struct token_signer **all = MANY(struct token_signer *, n), got;
    struct auth_state state = {.tokens_since = chance_next(&dice)};
    struct accounts *a = accounts_new();
    struct auth_records list = {};

    auth_records_put_state(&list, &state);
    assert_true(accounts_apply(&a, list.at->key, &list.at->value));
    for (size_t i = 0; i < n; i++) {
        buffer_clear(&wire);
        signer_encode(&wire, all[i] = SOME(struct token_signer));
        assert_int_equal(signers_add(a, WIRE, &list), ETCD_OK);
        assert_true(accounts_apply(&a, list.at[i + 1].key, &list.at[i + 1].value));
    }
    for (size_t i = 0; i < n; i++) {
        assert_true(accounts_find_signer(a, slice_of(all[i]->key, sizeof got.key), &got));
        SAME(all[i], &got);
    }
    auth_records_free(&list);
    accounts_unref(a);
}

static void
quota(void)
{
    struct quota *q = SOME(struct quota), got;
    struct auth_records list = {0};

    q->subject = EACH_OF(0, QUOTA_SUBJECTS - 1);
    q->name = BYTES();
    for (unsigned i = 0; i < QUOTA_LIMITS; i++)
        q->limit[i] = quota_limit_applies(q->subject, i) && OPTION()
                          ? q->limit[i] % QUOTA_VALUE_MAX
                          : QUOTA_NONE;
    auth_records_put_quota(&list, q);
    assert_true(
        quota_decode(list.at->key, list.at->flags ? NULL : &list.at->value, &got));
    SAME(q, &got);
    auth_records_free(&list);
}

static void
module_version(void)
{
    struct module_version *v = SOME(struct module_version), got;
    struct buffer key = {0};

    v->author = bytes_if(OPTION());
    v->source = bytes_if(OPTION());
    v->by_deployer = OPTION();
    assert_true(module_version_decode(module_version_key(&key, slice_str("m"), v->number),
                                      module_version_encode(&wire, v), &got));
    SAME(v, &got);
    buffer_free(&key);
}

static void
module_load(void)
{
    struct module_load *load = SOME(struct module_load), got;
    struct load_change *change = SOME(struct load_change), got_change;
    struct buffer key = {0}, changes = {0};
    struct byte_reader r;

    SLICES(&change->name, &change->old_record, &load->author, &load->changes);
    load_add_change(&changes, change);
    load->number %= INT64_MAX;
    load->rolled_back = OPTION();
    assert_true(
        load_decode(load_key(&key, load->number), load_encode(&wire, load), &got));
    r = reader_of(buffer_slice(&changes));
    assert_true(load_read_change(&r, &got_change) && reader_left(&r) == 0);
    SAME(load, &got), SAME(change, &got_change);
    buffer_free(&key);
    buffer_free(&changes);
}

static void
module_declaration(void)
{
    struct declaration *d = SOME(struct declaration), got;
    uint64_t version = chance_next(&dice), got_version;
    struct byte_reader r;
    bool is_trigger;

    d->kind = ONE_OF(DECLARES_DEPENDENCY, DECLARES_FUNCTION, DECLARES_TRIGGER);
    is_trigger = d->kind == DECLARES_TRIGGER;
    d->name = copy_of(TEXT());
    ONLY_IF(d->kind != DECLARES_DEPENDENCY, d->flags);
    d->mode = is_trigger ? EACH_OF(TRIGGER_ON, TRIGGER_LOG_ONLY) : 0;
    d->events = is_trigger ? ANY_OF(1, 2 * T4_ON_EXPIRE - 1) : 0;
    d->key = bytes_if(is_trigger && OPTION());
    d->range_end = bytes_if(is_trigger && OPTION());
    module_begin(&wire, version);
    module_declare(&wire, d);
    r = reader_of(WIRE);
    assert_true(module_read_begin(&r, &got_version) && module_read_next(&r, &got));
    assert_true(got_version == version && reader_left(&r) == 0);
    SAME(d, &got);
}

/* --- the chain and the checkpoints -------------------------------------------------- */

static void
segment(void)
{
    struct segment *s = SOME(struct segment);
    bool is_data = OPTION();

    s->fence = !is_data;
    s->rule = is_data ? EACH_OF(RULE_OBJECT, RULE_LOCAL) : 0;
    s->first_index %= s->last_index;
    s->raw_bytes %= SEGMENT_RAW_MAX;
    s->payload = bytes_if(is_data);
    ONLY_IF(is_data, s->first_index), ONLY_IF(is_data, s->last_index);
    ONLY_IF(is_data, s->committed), ONLY_IF(is_data, s->previous);
    ONLY_IF(is_data, s->raw_bytes);
    THERE_AND_BACK(segment, s, T4_OK);
}

static void
archive(void)
{
    struct archive *a = SOME(struct archive), made, got;

    UNSENT(a->capacity), UNSENT(a->is_bare), UNSENT(a->joined);
    a->slot = MANY(struct archive_slot, a->n = EACH_OF(1, 4));
    a->end.next_slot = a->begin.next_slot + a->n;
    memcpy(a->end.hash, a->slot[a->n - 1].hash, HASH_BYTES);
    made = (struct archive){a->cluster_id, a->lineage, a->begin, .end = a->end};
    archive_begin(&wire, &made);
    for (size_t i = 0; i < a->n; i++) {
        struct archive_slot *s = &a->slot[i];

        s->slot = a->begin.next_slot + i;
        s->skipped = i + 1 < a->n && OPTION();
        if (s->skipped) {
            s->offset = s->length = s->first_index = s->first_revision = 0;
            archive_add_skipped(&made, s);
        } else {
            archive_add_segment(&wire, &made, s, BYTES());
        }
    }
    archive_end(&wire, &made);
    OK(archive_decode(slice_str(""), WIRE, &got));
    SAME(a, &got);
    archive_free(&made);
    archive_free(&got);
}

static void
run_index(void)
{
    struct run_index *run = SOME(struct run_index), got;
    struct sst_filter_builder builder = {0};
    struct sst_filter filter = {0};
    size_t key_bytes = ONE_OF(2u, KEY_BYTES_MAX), keys = 0; /* long ones are compressed */

    UNSENT(run->capacity), UNSENT(run->known_keys);
    run->first_index %= run->last_index;
    run->is_base = OPTION();
    run->counted = OPTION();
    run->sst = MANY(struct run_sst, run->n = NONE_FEW_OR(5));
    for (size_t i = 0; i < run->n; i++) {
        struct sst_info *f = &run->sst[i].info;
        uint8_t *first = memset(new_block("key", key_bytes), SPACE_KEYS, key_bytes),
                *last = memset(new_block("key", key_bytes), SPACE_KEYS, key_bytes);

        first[1] = (uint8_t)(2 * i);
        last[1] = (uint8_t)(2 * i + chance_below(&dice, 2));
        f->first = slice_of(first, key_bytes);
        f->last = slice_of(last, key_bytes);
        f->records %= f->raw_bytes / 100;
        f->min_stamp %= f->max_stamp;
        f->continues = i == 1 && OPTION();
        if (f->continues) {
            f->first = f->last = run->sst[0].info.last;
            f->max_stamp = run->sst[0].info.min_stamp / 2;
            f->min_stamp = f->max_stamp / 2;
        }
        keys += f->keys = run->counted && !f->continues ? ANY_OF(100, 200) : 0;
        f->live = f->keys > 0 ? ANY_OF(0, 99) : 0;
        sst_filter_add(&builder, sst_hash(f->first));
    }
    if (OPTION())
        sst_filter_build(&builder, &filter);
    run->filter.keys = filter.keys;
    fill_buffer(&run->filter.bits, some_bytes(filter.bits.len));
    fill_buffer(&run->system, bytes_if(OPTION()));
    fill_buffer(&run->existed, some_bytes(run->is_base ? 0 : (keys + 7) / 8));
    run_index_encode(&wire, run);
    OK(run_index_decode(WIRE, &got, NULL));
    SAME(run, &got);
    run_index_free(&got);
    sst_filter_builder_free(&builder);
    buffer_free(&filter.bits);
}

static void
checkpoint(void)
{
    struct checkpoint_object *c = SOME(struct checkpoint_object);

    fill_checkpoint(c);
    THERE_AND_BACK(checkpoint, c, T4_OK);
}

static void
manifest(void)
{
    struct manifest_object *m = SOME(struct manifest_object);
    struct checkpoint_object *newest = &m->newest;

    fill_checkpoint(newest);
    newest->cluster_id = m->cluster_id;
    newest->lineage = m->lineage;
    newest->generation = m->generation;
    newest->term = m->checkpoint[0].term;
    newest->index = m->checkpoint[0].index;
    m->n_checkpoints = NONE_FEW_OR(MANIFEST_CHECKPOINTS_MAX);
    ONLY_IF(m->n_checkpoints > 0, *newest);
    USED(m->checkpoint, m->n_checkpoints);
    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        ONLY_IF(i < 2 ? OPTION() : chance_below(&dice, 2) == 0, m->checkpoint[i].restore);
    fill_eras(&m->eras, NONE_FEW_OR(ERAS_MAX), true);
    FLAGS(&m->forgetting.with_unapplied, &m->forgetting.is_unlisted);
    ONLY_IF(OPTION(), m->forgetting);
    THERE_AND_BACK(manifest, m, T4_OK);
}

/* --- the other objects of a store --------------------------------------------------- */

static void
lock(void)
{
    struct lock_object *l = SOME(struct lock_object);
    uint32_t format = l->data_format = EACH_OF(DATA_FORMAT_OLDEST, DATA_FORMAT_NEWEST);

    SENTENCE(l->address), WORDS(l->moved);
    l->move = EACH_OF(MOVE_NONE, MOVE_FENCED);
    ONLY_IF(l->move != MOVE_NONE, l->moved);
    l->is_watched = format >= DATA_FORMAT_CLAIMS && OPTION();
    ONLY_IF(format >= DATA_FORMAT_CLAIMS, l->claimant);
    l->n_members = format >= DATA_FORMAT_MEMBERS ? NONE_FEW_OR(LOCK_MEMBERS_MAX) : 0;
    USED(l->member, l->n_members);
    l->rule = l->n_members > 0 ? RULE_OBJECT : EACH_OF(RULE_OBJECT, RULE_LOCAL);
    l->released = l->n_members == 0 && OPTION();
    ONLY_IF(format >= DATA_FORMAT_VOTES && l->n_members > 0 && OPTION(), l->epoch);
    ONLY_IF(format >= DATA_FORMAT_STANDBY && OPTION(), l->promoted_index);
    l->writer =
        format >= DATA_FORMAT_LOCK_WRITERS ? EACH_OF(BY_SERVER, BY_BACKUP) : BY_SERVER;
    ONLY_IF(format >= DATA_FORMAT_LOCK_WRITERS && OPTION(), l->repaired_term);
    THERE_AND_BACK(lock, l, T4_OK);
}

static void
cluster(void)
{
    struct cluster_object *c = SOME(struct cluster_object);

    c->window_max = ANY_OF(1, WINDOW_MAX);
    THERE_AND_BACK(cluster, c, T4_OK);
}

static void
moving(void)
{
    struct moving_object *m = SOME(struct moving_object);

    SENTENCE(m->source);
    THERE_AND_BACK(moving, m, T4_OK);
}

static void
restoring(void)
{
    struct restoring_object *r = SOME(struct restoring_object);

    SENTENCE(r->source);
    ONLY_IF(r->has_token_key = OPTION(), r->token_key);
    THERE_AND_BACK(restoring, r, T4_OK);
}

static void
servers(void)
{
    struct server_list *l = SOME(struct server_list);
    bool has_joined = OPTION(), has_urls = OPTION();

    l->n = NONE_FEW_OR(SERVERS_MAX);
    l->n_removed = NONE_FEW_OR(SERVERS_REMOVED_MAX);
    l->n_announced = NONE_FEW_OR(SERVERS_MAX);
    USED(l->server, l->n), USED(l->removed, l->n_removed);
    USED(l->announced, l->n_announced);
    for (struct listed_server *s = l->server; s < l->server + l->n; s++) {
        SENTENCE(s->name), SENTENCE(s->host), SENTENCE(s->port);
        SENTENCE(s->client_urls), SENTENCE(s->peer_urls);
        FLAGS(&s->is_replica, &s->was_promoted, &s->was_learner);
        ABSENT(s->numeric); /* that is in `addresses` */
        ONLY_IF(has_joined, s->was_learner);
        ONLY_IF(has_joined && chance_below(&dice, 2), s->announced_id);
        ONLY_IF(has_urls && chance_below(&dice, 2), s->peer_urls);
    }
    for (uint32_t i = 0; i < l->n_announced; i++) {
        SENTENCE(l->announced[i].peer_urls);
        FLAGS(&l->announced[i].is_learner);
    }
    THERE_AND_BACK(servers, l, T4_OK);
}

static void
addresses(void)
{
    struct server_list *l = SOME(struct server_list);

    ABSENT(*l);
    l->n = NONE_FEW_OR(SERVERS_MAX);
    for (struct listed_server *s = l->server; s < l->server + l->n; s++) {
        s->id = chance_next(&dice);
        s->numeric = *SOME(struct numeric_address);
        WORDS(s->numeric.ip), SENTENCE(s->numeric.port);
    }
    THERE_AND_BACK(addresses, l, T4_OK);
}

static void
site(void)
{
    struct site_object *s = SOME(struct site_object);

    s->role = EACH_OF(SITE_PRIMARY, SITE_FENCED);
    s->jump >>= 12;
    WORDS(s->other), SENTENCE(s->replaced);
    FLAGS(&s->has_parameters, &s->must_fence);
    THERE_AND_BACK(site, s, T4_OK);
}

static void
transit(void)
{
    struct transit *t = SOME(struct transit);

    t->phase = EACH_OF(TRANSIT_OPEN, TRANSIT_MOVED);
    SENTENCE(t->to);
    FLAGS(&t->is_split);
    THERE_AND_BACK(transit, t, T4_OK);
}

static void
standby_report(void)
{
    struct standby_report *r = SOME(struct standby_report);

    SENTENCE(r->name), SENTENCE(r->leader), SENTENCE(r->problem);
    FLAGS(&r->is_complete, &r->uploads_later);
    THERE_AND_BACK(standby_report, r, T4_OK);
}

static void
forgotten_report(void)
{
    struct forgotten_report *r = SOME(struct forgotten_report);

    SENTENCE(r->name), SENTENCE(r->problem), SENTENCE(r->unapplied);
    FLAGS(&r->is_pinned);
    THERE_AND_BACK(forgotten, r, T4_OK);
}

static void
scrub_records(void)
{
    struct scrub_record *r = SOME(struct scrub_record);
    struct store_loss *l = SOME(struct store_loss);

    r->n = NONE_FEW_OR(SCRUB_SUSPECTS_MAX);
    USED(r->suspect, r->n);
    for (uint32_t i = 0; i < r->n; i++)
        SENTENCE(r->suspect[i]);
    SENTENCE(r->after), SENTENCE(l->what);
    l->level = EACH_OF(LOSS_NONE, LOSS_OF_RECOVERY);
    THERE_AND_BACK(scrub_record, r, T4_OK);
    THERE_AND_BACK(store_loss, l, T4_OK);
}

static void
ages(void)
{
    struct age_list *l = SOME(struct age_list);

    l->at = MANY(struct age, l->n = NONE_FEW_OR(9));
    for (size_t i = 1; i < l->n; i++)
        l->at[i].id = l->at[i].id / 16 + l->at[i - 1].id;
    THERE_AND_BACK(age_list, l, T4_OK, mem_free(got.at));
}

static void
set_aside(void)
{
    struct aside *a = SOME(struct aside);
    struct manifest_object *all = &a->history, *m = SOME(struct manifest_object);

    /* Of the manifest, it stores only these. */
    ABSENT(*all);
    all->lineage = m->lineage;
    all->generation = m->generation;
    all->archive = m->archive;
    all->forgetting.index = m->forgetting.index;
    all->forgetting.compacted_by = m->forgetting.compacted_by;
    all->forgetting.is_unlisted = OPTION();
    all->n_checkpoints = NONE_FEW_OR(MANIFEST_CHECKPOINTS_MAX);
    memcpy(all->checkpoint, m->checkpoint, all->n_checkpoints * sizeof *m->checkpoint);
    a->n_slots = NONE_FEW_OR(REPORTED_SLOTS_MAX);
    a->n_files = NONE_FEW_OR(ASIDE_FILES_MAX);
    USED(a->slot, a->n_slots), USED(a->file, a->n_files);
    THERE_AND_BACK(aside, a, true);
}

/* Its codec is private, so it goes through a store, and only once. */
static void
uploads(void **)
{
    struct object_options o = {.env = env_posix(), .plugin_dir = build_folder("plugins")};
    char folder[SCRATCH_ROOM], url[SCRATCH_ROOM + 8];
    struct object_store *store;
    struct uploads_record *r = SOME(struct uploads_record), got;
    struct error error = {};

    scratch_make(folder, sizeof folder, "t4-uploads");
    snprintf(url, sizeof url, "file://%s", folder);
    OK(object_open(url, &o, &store, &error));
    r->answered %= r->asked;
    r->found = UPLOADS_MISSING;
    UNSENT(r->found), UNSENT(r->version);
    OK(uploads_write(store, 60 * SECOND, r, &error));
    OK(uploads_read(store, 60 * SECOND, &got, &error));
    SAME(r, &got);
    object_close(store);
    scratch_remove(folder);
}

/* --- branches ----------------------------------------------------------------------- */

static void
registry(void)
{
    struct registry *r = SOME(struct registry);

    r->line = MANY(struct branch_line, r->n = EACH_OF(0, 2));
    for (struct branch_line *l = r->line; l < r->line + r->n; l++) {
        SENTENCE(l->name);
        l->state = EACH_OF(BRANCH_MAKING, BRANCH_KEPT);
        l->is_outside = (l->state == BRANCH_READY || l->state == BRANCH_KEPT) && OPTION();
        l->may_be_outside = l->state == BRANCH_READY && !l->is_outside && OPTION();
        /* A line only has to find the checkpoint. */
        UNSENT(l->checkpoint.time_ms), UNSENT(l->checkpoint.restore);
    }
    THERE_AND_BACK(registry, r, T4_OK, registry_free(&got));
}

static void
hosted_branches(void)
{
    struct hosted_list *l = SOME(struct hosted_list);

    l->line = MANY(struct hosted_branch, l->n = EACH_OF(0, 2));
    for (struct hosted_branch *b = l->line; b < l->line + l->n; b++) {
        b->name = TEXT();
        b->listen = OPTION() ? TEXT() : memset(SOME(char), 0, 1);
        b->certificate_names = OPTION() ? TEXT() : memset(SOME(char), 0, 1);
    }
    THERE_AND_BACK(hosted_list, l, T4_OK, hosted_list_free(&got));
}

static void
ancestry(void)
{
    struct ancestry *a = SOME(struct ancestry), got;

    UNSENT(a->name); /* the decoder joins those of the steps */
    a->step = MANY(struct ancestry_step, a->n = EACH_OF(1, 3));
    for (size_t i = 0; i < a->n; i++) {
        SENTENCE(a->step[i].name);
        a->step[i].term += i > 0 ? a->step[i - 1].term : 0;
    }
    a->parent_url = OPTION() ? strcpy(MANY(char, 7), "s3://b") : NULL;
    if (a->parent_url != NULL)
        ancestry_encode_outside(&wire, a);
    else
        ancestry_encode(&wire, &(struct ancestry){a->step, .n = a->n - 1},
                        &a->step[a->n - 1]);
    OK(ancestry_decode(WIRE, &got));
    SAME(a, &got);
    ancestry_free(&got);
}

static void
trail_and_sizes(void)
{
    struct buffer *b = SOME(struct buffer);
    size_t n = NONE_FEW_OR(9);

    fill_buffer(b, slice_of(MANY(struct trail_step, n), n * sizeof(struct trail_step)));
    THERE_AND_BACK(trail, b, T4_OK, buffer_free(&got));
    fill_buffer(b, slice_of(MANY(struct branch_size, n), n * sizeof(struct branch_size)));
    THERE_AND_BACK(branch_sizes, b, T4_OK, buffer_free(&got));
}

static void
removed(void)
{
    struct removed_ids *r = SOME(struct removed_ids);

    r->n = NONE_FEW_OR(REMOVED_MAX);
    USED(r->id, r->n);
    THERE_AND_BACK(removed_ids, r, true);
}

static void
bound_names(void)
{
    struct text_set *s = SOME(struct text_set);

    UNSENT(s->encoded_bytes);
    s->name = MANY(char *, s->n = NONE_FEW_OR(9));
    for (size_t i = 0; i < s->n; i++)
        *(s->name[i] = TEXT()) = (char)('a' + i);
    THERE_AND_BACK(text_set, s, T4_OK, text_set_free(&got));
}

static void
unfinished(void)
{
    struct unfinished *u = SOME(struct unfinished);

    FLAGS(&u->is_limited);
    u->operation = BYTES();
    u->user = bytes_if(OPTION());
    u->caller = bytes_if(OPTION());
    u->request = bytes_if(OPTION());
    THERE_AND_BACK(unfinished, u, true);
}

static void
scrub_duty(void)
{
    struct scrub_times *t = SOME(struct scrub_times);

    AS_TEXT(scrub_times_text, t);
}

static void
expiry_plan(void)
{
    struct expiry_plan *p = SOME(struct expiry_plan);

    UNSENT(p->delays.late_ms); /* only a leader uses it */
    for (enum history_keeper k = 0; k < KEPT_REASONS; k++)
        if (k != KEPT_BY_CLOCKS && k != KEPT_BY_BRANCHES)
            UNSENT(p->delays.from_ms[k]); /* a visit that meets these leaves no plan */
    AS_TEXT(expiry_plan_text, p);
}

static void
set_number(json_t *o, const char *name, uint64_t *member)
{
    *member = OPTION() ? *member >> 9 : 0; /* below 2^53 */
    member_set_int(o, name, (int64_t)*member);
}

static void
catalog_record(void)
{
    struct tenant *t = SOME(struct tenant);
    struct record sent = {.json =
                              json_pack("{sis{}s[s]}", "version", RECORD_VERSION,
                                        "limits", "from a later release", "\"\\\u00e9")},
                  got = {0};
    json_t *o = sent.json, *limits = json_object_get(o, "limits");
    enum record_state state = ANY_OF(RECORD_CREATING, RECORD_DELETED);
    struct settings defaults;

    settings_default(&defaults);
    FLAGS(&t->never_sleeps, &t->lua, &t->no_auth);
    t->quota_bytes = OPTION() ? t->quota_bytes >> 9 : -1;
    t->retention_ns = ANY_OF(1, 999) * MINUTE;
    t->upload_age_ns = ANY_OF(1, 999) * SECOND;
    t->compaction_mode = COMPACTION_REVISION;
    t->compaction_retention = ANY_OF(1, 999);
    member_set_text(o, "name", "a-1");
    member_set_id(o, "id", t->id);
    member_set_text(o, "state", record_state_names[state]);
    member_set_int(o, "quota_bytes", t->quota_bytes);
    member_set(o, "history_retention",
               json_sprintf("%" PRIu64 "m", t->retention_ns / MINUTE));
    member_set(o, "upload_max_age",
               json_sprintf("%" PRIu64 "s", t->upload_age_ns / SECOND));
    member_set(o, "auto_compaction_retention",
               json_sprintf("%" PRIu64, t->compaction_retention));
    member_set_text(o, "auto_compaction_mode", OPTION() ? "revision" : "");
    record_set_unit(o, t->compaction_mode);
    member_set_text(o, "sleep", t->never_sleeps ? "never" : "");
    member_set_text(o, "etcd_prefix", SENTENCE(t->etcd_prefix));
    member_set(o, "lua", t->lua ? json_true() : NULL);
    member_set(o, "no_auth", t->no_auth ? json_true() : NULL);
    set_number(limits, "connections", &t->limits.connections);
    set_number(limits, "watchers", &t->limits.watchers);
    set_number(limits, "requests_per_second", &t->limits.requests_per_second);
    set_number(limits, "bytes_in_flight", &t->limits.bytes_in_flight);
    record_encode(&wire, &sent);
    OK(record_decode(WIRE, &defaults, &got, &(struct error){0}));
    assert_true(json_equal(o, got.json) && got.state == state);
    SAME(t, &got.tenant);
    record_free(&sent);
    record_free(&got);
}

/* --- the local log ------------------------------------------------------------------ */

static void
log_header(void)
{
    struct segment_header *h = SOME(struct segment_header), got;
    uint8_t block[SEGMENT_HEADER_BYTES];

    header_encode(block, h);
    OK(header_decode(block, &got, &(struct error){0}));
    SAME(h, &got);
}

static void
log_frame(void)
{
    struct frame *f = SOME(struct frame), got;
    uint64_t salt = chance_next(&dice);
    struct buffer entry = {0};

    f->kind = EACH_OF(FRAME_ENTRY, FRAME_MARK);
    f->offset -= f->offset % FRAME_ALIGN;
    f->log_end %= f->first_index;
    f->synced_through %= f->kind == FRAME_ENTRY ? f->index : f->first_index;
    f->entry = bytes_if(false);
    ONLY_IF(f->kind == FRAME_ENTRY, f->index);
    ONLY_IF(f->kind != FRAME_MARK, f->term), ONLY_IF(f->kind != FRAME_MARK, f->revision);
    if (f->kind == FRAME_START) {
        frame_append_start(&wire, f);
    } else {
        ABSENT(f->generation), ABSENT(f->log_end), ABSENT(f->first_index);
        if (f->kind == FRAME_MARK) {
            frame_append_mark(&wire);
        } else {
            entry_encode_head(&entry,
                              &(struct entry){f->index, f->term, .kind = ENTRY_NORMAL,
                                              .revision = f->revision});
            buffer_append_slice(&entry, BYTES());
            f->entry = slice_of(
                memcpy(new_block("entry", entry.len), entry.data, entry.len), entry.len);
            frame_append_entry(&wire, f->entry);
            buffer_free(&entry);
        }
    }
    f->size = wire.len;
    frame_finish(wire.data, salt, f->offset, f->synced_through, f->object_frontier);
    assert_true(frame_parse(wire.data, wire.len, salt, f->offset, &got));
    SAME(f, &got);
}

/* --- the other files of a data directory --------------------------------------------- */

static void
identity_and_place(void)
{
    struct identity_file *f = SOME(struct identity_file);

    UNSENT(f->id.format); /* it is the record's number */
    UNSENT(f->id.fresh), UNSENT(f->id.placed), UNSENT(f->id.copied);
    UNSENT(f->self.size), UNSENT(f->self.modified_ns), UNSENT(f->self.volume_bytes);
    SENTENCE(f->version);
    if (OPTION()) {
        UNSENT(f->self.born_ns);
        AS_TEXT(identity_text, f);
    } else {
        UNSENT(f->version), UNSENT(f->id.member_id);
        UNSENT(f->id.cluster_id), UNSENT(f->id.lineage), UNSENT(f->id.generation);
        AS_TEXT(place_text, f);
    }
}

static void
store_memory(void)
{
    struct store_memory *m = SOME(struct store_memory);

    SENTENCE(m->url);
    FLAGS(&m->probed, &m->joining, &m->taken.was_ours, &m->taken.released);
    UNSENT(m->taken.was_half_taken);
    AS_TEXT(store_memory_text, m);
}

static void
store_slots(void)
{
    struct slot_note *n = SOME(struct slot_note), got;

    /* The directory and its log have these. */
    UNSENT(n->head.cluster_id), UNSENT(n->head.lineage);
    UNSENT(n->head.raw_bytes), UNSENT(n->head.payload);
    FLAGS(&n->head.fence, &n->is_stored);
    n->head.rule = EACH_OF(RULE_OBJECT, RULE_LOCAL);
    slot_note_encode(buffer_reserve(&wire, SLOT_NOTE_BYTES), n);
    wire.len = SLOT_NOTE_BYTES;
    assert_true(slot_note_decode(&wire, 0, &got));
    SAME(n, &got);
}

static void
store_moved(void)
{
    struct moved *m = SOME(struct moved);

    SENTENCE(m->first), SENTENCE(m->from), SENTENCE(m->to);
    AS_TEXT(moved_text, m);
}

static void
kept_lock(void)
{
    struct kept_lock *k = SOME(struct kept_lock);

    UNSENT(k->may_exist), UNSENT(k->has_failed);
    AS_TEXT(kept_lock_text, k);
}

static void
diverged(void)
{
    struct divergence_state *s = SOME(struct divergence_state);

    s->phase = EACH_OF(DIVERGENCE_NONE, DIVERGENCE_WAITING);
    FLAGS(&s->suspects_log);
    SENTENCE(s->reason);
    AS_TEXT(divergence_text, s);
}

static void
forgotten(void)
{
    struct erasure_record *r = SOME(struct erasure_record);

    FLAGS(&r->request.with_unapplied);
    UNSENT(r->request.is_unlisted); /* only the manifest can say that */
    SENTENCE(r->doomed);
    AS_TEXT(erasure_text, r);
}

static void
restored(void)
{
    struct restored_note *n = SOME(struct restored_note);

    SENTENCE(n->source);
    AS_TEXT(restored_text, n);
}

/* --- backups ------------------------------------------------------------------------ */

static void
backup_index(void)
{
    struct backup_index *x = SOME(struct backup_index);

    FLAGS(&x->is_full);
    x->at = MANY(struct backup_entry, x->n = EACH_OF(1, 3));
    for (struct backup_entry *e = x->at; e < x->at + x->n; e++) {
        e->id = e > x->at ? e->id + e[-1].id : 0;
        SENTENCE(e->name), SENTENCE(e->seal_key);
        FLAGS(&e->is_dropped);
    }
    THERE_AND_BACK(backup_index, x, T4_OK, backup_index_free(&got));
}

static void
backup_image(void)
{
    struct store_image *image = SOME(struct store_image);

    fill_buffer(&image->extras, bytes_if(OPTION()));
    image->at = MANY(struct database_image *, image->n = EACH_OF(1, 2));
    for (size_t i = 0; i < image->n; i++) {
        struct database_image *d = image->at[i] = SOME(struct database_image);
        bool has_eras = OPTION();

        UNSENT(d->sample), UNSENT(d->sample_term); /* only while it is copied */
        ABSENT(d->lock), ABSENT(d->manifest);      /* they have their own cases */
        d->lock.data_format = has_eras ? DATA_FORMAT_ERAS : DATA_FORMAT_ERAS - 1;
        d->lock.rule = RULE_OBJECT;
        d->manifest.counter = chance_next(&dice);
        fill_buffer(&d->registry, bytes_if(OPTION()));
        fill_buffer(&d->archives, bytes_if(OPTION()));
        fill_eras(&d->eras, has_eras && OPTION() ? 2 : 0, false);
    }
    THERE_AND_BACK(image, image, T4_OK, image_free(&got));
}

int
main(void)
{
    /* clang-format off */
    const struct CMUnitTest tests[] = {
        CASE(log_entry), CASE(engine_record),
        CASE(eras), CASE(voters), CASE(mark), CASE(merges), CASE(mirror), CASE(lease),
        CASE(accounts), CASE(grant), CASE(quota), CASE(module_version), CASE(module_load),
        CASE(module_declaration),
        CASE(signers), CASE(set_aside), cmocka_unit_test(uploads),
        CASE(segment), CASE(archive), CASE(run_index), CASE(checkpoint), CASE(manifest),
        CASE(lock), CASE(cluster), CASE(moving), CASE(restoring), CASE(servers),
        CASE(addresses), CASE(site), CASE(transit), CASE(standby_report),
        CASE(forgotten_report), CASE(scrub_records), CASE(ages),
        CASE(registry), CASE(hosted_branches), CASE(ancestry), CASE(trail_and_sizes),
        CASE(removed), CASE(bound_names), CASE(backup_index), CASE(backup_image),
        CASE(unfinished), CASE(log_header), CASE(log_frame),
        CASE(eras_as_text), CASE(scrub_duty), CASE(expiry_plan), CASE(catalog_record),
        CASE(identity_and_place), CASE(store_memory), CASE(store_slots), CASE(store_moved),
        CASE(kept_lock), CASE(diverged), CASE(forgotten), CASE(restored), CASE(receipt),
    };
    /* clang-format on */

    return cmocka_run_group_tests(tests, NULL, NULL);
}
