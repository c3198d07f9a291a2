/* The garbage collector of media objects. Each node collects for the shards that it leads.
 *
 * The expiry pass deletes expired objects and uploads, objects that their owner deleted, and
 * those of erased accounts. It marks them in the log, deletes their bytes and then removes
 * their rows.
 *
 * The less frequent orphan scan lists the staging directory, the store and the CDN origin. A
 * file that has no row in two consecutive scans is deleted. This is safe because a row exists
 * from before an object's first byte until after its last.
 *
 * The collector never removes a row because its file is missing, since the cause may be an
 * unmounted disk. `quipuctl media verify` reports such rows. */
#ifndef QUIPU_MEDIA_GC_H
#define QUIPU_MEDIA_GC_H

#include <stdbool.h>
#include <stdint.h>

#define COLLECT_SUSPECTS_MAX 65536 /* orphans recorded per scan; others wait for a later scan */

struct collector;
struct depot;

struct collector_info {
	bool running;
	uint64_t passes;	  /* orphan scans completed since startup */
	uint64_t ended_ms;	  /* Unix time at which the last scan ended, or 0 */
	uint64_t names, suspects; /* files listed and suspects found by that scan */
	uint64_t due, lost;	  /* objects deleted since startup */
};

/* Creates the collector. Its first pass starts after media.gc_interval_s. */
struct collector *collector_new(struct depot *media);

/* Cancels outstanding requests. Close the I/O workers before calling media_gc_free(). */
void collector_stop(struct collector *gc);
void collector_free(struct collector *gc);

/* Starts a pass if one is due. now_ms is monotonic. */
void collector_tick(struct collector *gc, uint64_t now_ms);

/* Returns the time of the next pass, or UINT64_MAX while one is running. */
uint64_t collector_deadline_ms(const struct collector *gc);

/* Makes an expiry pass due now, and optionally an orphan scan. */
void collector_ask(struct collector *gc, bool scan_orphans);
void collector_info(const struct collector *gc, struct collector_info *out);

#endif
