/* The garbage collector of media objects. Each node collects for the shards that it leads.
 *
 * The expiry pass deletes expired objects and uploads, objects that their owner deleted, and
 * those of erased accounts. It marks them in the log, deletes their bytes and then removes
 * their rows. If a hold keeps an object, the pass stores its held copy (metadata/command.h) before
 * it deletes the bytes.
 *
 * The less frequent orphan scan lists the staging directory, the store and the CDN origin. A
 * file that has no row in two consecutive scans is deleted. This is safe because a row exists
 * from before an object's first byte until after its last.
 *
 * The collector never removes a row because its file is missing, since the cause may be an
 * unmounted disk. `quipuctl media verify` reports such rows. */
#ifndef QUIPU_MEDIA_GC_H
#define QUIPU_MEDIA_GC_H

#include <stdint.h>

#define MEDIA_GC_SUSPECTS_MAX 65536 /* orphans recorded per scan; others wait for a later scan */

struct media_gc;
struct media_service;

struct media_gc_info {
	bool running;
	uint64_t passes;	   /* orphan scans completed since startup */
	uint64_t ended_ms;	   /* Unix time at which the last scan ended, or 0 */
	uint64_t names, suspects;  /* files that it listed; those that had no row */
	uint64_t expired, orphans; /* objects deleted since startup */
};

/* Creates the collector. Its first pass starts after media.gc_interval. */
struct media_gc *media_gc_new(struct media_service *media);

/* Cancels outstanding requests. Close the I/O workers before calling media_gc_free(). */
void media_gc_stop(struct media_gc *gc);
void media_gc_free(struct media_gc *gc);

/* Starts a pass if one is due. now_ms is monotonic. */
void media_gc_tick(struct media_gc *gc, uint64_t now_ms);

/* Returns the time of the next pass, or UINT64_MAX while one is running. */
uint64_t media_gc_deadline_ms(const struct media_gc *gc);

/* Makes an expiry pass due now, and optionally an orphan scan. */
void media_gc_trigger(struct media_gc *gc, bool scan_orphans);

/* Reports the collector's state and counters. */
void media_gc_info(const struct media_gc *gc, struct media_gc_info *out);

#endif
