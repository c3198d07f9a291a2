/* The collector: takes away what is over, and what belongs to nobody.
 *
 * Due     each node asks the shards that it leads whose time is over (media/command.h):
 *         SWEEP -> the bytes go -> GONE.  Deleted objects, erased accounts, uploads that
 *         nobody finished and objects older than the messages that name them.
 * Lost    now and then it looks through all names in the store and among staged uploads.
 *         One that no row knows is noted, and goes when the next such pass finds it again:
 *         a row is there before its first byte and until after its last, so nothing that
 *         is on its way looks like that.
 *
 * A row without its file is none of this: what is missing today may be an unmounted disk.
 * `quipuctl media verify` names them. */
#ifndef QUIPU_MEDIA_GC_H
#define QUIPU_MEDIA_GC_H

#include <stdbool.h>
#include <stdint.h>

#define COLLECT_SUSPECTS_MAX 65536 /* noted; more wait for the pass after */

struct collector;
struct depot;

struct collector_info {
	bool running;
	uint64_t passes;	  /* through all names, by this process */
	uint64_t ended_ms;	  /* the last one, wall clock; 0: none */
	uint64_t names, suspects; /* that it saw */
	uint64_t due, lost;	  /* objects and uploads removed since the start */
};

struct collector *collector_new(struct depot *d);
/* It calls nobody any more; free it when the lanes have ended. */
void collector_stop(struct collector *c);
void collector_free(struct collector *c);
void collector_tick(struct collector *c, uint64_t now_ms);
uint64_t collector_deadline_ms(const struct collector *c);
/* Something is due now; `all`: look through the names too. */
void collector_ask(struct collector *c, bool all);
void collector_info(const struct collector *c, struct collector_info *out);

#endif
