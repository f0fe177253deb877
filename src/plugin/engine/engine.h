/*
 * engine.h - a storage engine as the server sees it: a plugin's table, or the built-in
 * memory engine.
 *
 * include/t4_plugin.h has the contract of each call.  One thread at a time writes (the
 * engine thread); any thread may use snapshots and iterators.  Members that an older
 * plugin lacks have fallbacks, or engine_open() fails.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENGINE_ENGINE_H
#define ENGINE_ENGINE_H

#include "base/error.h"
#include "include/t4_plugin.h"

struct engine; /* an open engine */

/*
 * Opens an engine on the directory `dir`, which the engine creates if necessary.  `ops`
 * comes from a loaded plugin or engine_memory_ops(); `plugin` is what the plugin's load()
 * returned.  After a failure *out is NULL, and *error says why, in the plugin's own
 * words.
 */
t4_status engine_open(const struct t4_engine_ops *ops, void *plugin, const char *name,
                      const char *dir, struct engine **out, struct error *error);
/*
 * Opens the engine of a server that may be running, for snapshots, reading and
 * engine_stats() only.  NOTFOUND: dir holds no engine; UNSUPPORTED: this engine cannot do
 * that.
 */
t4_status engine_open_reading(const struct t4_engine_ops *ops, void *plugin,
                              const char *name, const char *dir, struct engine **out,
                              struct error *error);
void engine_close(struct engine *e);
const char *engine_name(const struct engine *e);
uint64_t engine_max_key(const struct engine *e);

[[nodiscard]] t4_status engine_write(struct engine *e, const struct t4_op *ops, size_t n,
                                     uint64_t flushed, struct error *error);
[[nodiscard]] t4_status engine_sync(struct engine *e, struct error *error);
/*
 * Does one step; does nothing if the engine cannot defragment.  Only on the writer's
 * thread.
 */
[[nodiscard]] t4_status engine_defragment(struct engine *e, bool *more,
                                          struct error *error);
/* Keeps its files readable by the releases of that data format.  On the writer's thread. */
void engine_keep_format(struct engine *e, uint32_t data_format);
/*
 * From now on, a read returns CORRUPT where a damaged key would decide its result.  The caller
 * still verifies the values that it uses.  Call it before other threads read.
 */
void engine_verify_with(struct engine *e,
                        int32_t (*is_intact)(struct t4_slice key, struct t4_slice value));
t4_status engine_flushed(struct engine *e, uint64_t *out);
t4_status engine_snap(struct engine *e, struct t4_snap **out);
void engine_snap_end(struct engine *e, struct t4_snap *snap);
/* Reads of the snapshot then fail with UNAVAILABLE rather than wait, if the engine can tell. */
void engine_avoid_disk(struct engine *e, struct t4_snap *snap, bool avoids);
/* After that: false if touching this value of the snapshot would wait. */
bool engine_is_in_memory(struct engine *e, struct t4_snap *snap, struct t4_slice value);
t4_status engine_get(struct engine *e, struct t4_snap *snap, struct t4_slice key,
                     struct t4_slice *value);
t4_status engine_iter(struct engine *e, struct t4_snap *snap, struct t4_iter **out);
t4_status engine_seek(struct engine *e, struct t4_iter *it, struct t4_slice key,
                      struct t4_slice *out_key, struct t4_slice *out_value);
t4_status engine_next(struct engine *e, struct t4_iter *it, struct t4_slice *out_key,
                      struct t4_slice *out_value);
t4_status engine_prev(struct engine *e, struct t4_iter *it, struct t4_slice *out_key,
                      struct t4_slice *out_value);
void engine_iter_end(struct engine *e, struct t4_iter *it);
t4_status engine_stats(struct engine *e, struct t4_engine_stats *out);

/*
 * The built-in engine: an ordered map in memory with snapshots.  Not durable; ignores
 * `dir`.
 */
const struct t4_engine_ops *engine_memory_ops(void);

#endif
