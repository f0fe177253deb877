/*
 * defer.h - work that a thread postpones to the end of its current batch.
 *
 * Waking another thread costs more than a small request.  So a thread brackets a batch
 * with defer_begin() and defer_end(), and the code in between defers its wake-ups.  Each
 * then runs once per batch, and with no lock held.  It can therefore do the sleeping
 * thread's work itself, instead of waking it.
 *
 * A batch must be short.  It must not wait for a request to complete.  Only its last work
 * may wait for the disk, and only while a deputy covers for the thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_DEFER_H
#define ENV_DEFER_H

#include <stdatomic.h>
#include <stdint.h>

/* Embedded in the object that it works on.  Several threads may run it at once. */
struct deferred {
    void (*run)(struct deferred *d); /* [const] */
    _Atomic uint32_t n_pending;
};

/* Batches nest.  The outermost defer_end() runs the work in order; hold no lock there. */
void defer_begin(void);
void defer_end(void);
/* False: this thread is not in a batch, or the batch is full.  The caller must act now. */
bool defer(struct deferred *d);
/* Waits until no thread has it pending, so that its object can be freed. */
void deferred_wait(struct deferred *d);

/*
 * Deferred work can report that the batch's requests will wait this long in any case.  The
 * thread may then let similar ones pile up, instead of waking for each.
 */
void defer_report_slack(uint64_t ns);
uint64_t defer_take_slack(void); /* 0: none was reported since the last call */

/* Takes over a thread's duties while that thread waits. */
struct deputy {
    bool (*take_over)(struct deputy *d); /* false: the thread has more to do now */
    void (*hand_back)(struct deputy *d);
};

/* Sets this thread's deputy.  NULL: none. */
void defer_set_deputy(struct deputy *d);
/*
 * For deferred work.  True: it may now wait, and must then call defer_step_in().  Until then
 * the thread is outside its batch.  It can run others, but cannot step out of those.
 */
bool defer_step_out(void);
void defer_step_in(void);

#endif
