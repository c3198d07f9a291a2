/* The origin of a CDN: a second store (media/store/store.h) that has what the first one has.  Each node
 * sees to the objects of the shards that it leads, in the order in which they became final
 * there (media/command.h):
 *
 *	comes    the object is carried there     -> PLACED
 *	leaves   it is over, and gone here       -> GONE, when it is gone there too
 *
 * The log knows what is not done yet, so whatever dies, the next leader does that, and no
 * more.  What had been done without anybody saying so is done again: both are no error when
 * they were done before.
 *
 * What fails waits, twice as long each time, and holds up nobody else.  After `tries` an
 * object is stuck, and the log has why; not while nothing at all gets through, for that is
 * not the object's fault.  Then the origin is left alone, and one object at a time goes to
 * see whether it is back.
 *
 * Copies that nobody answers for, of a leader that was not any more, are the collector's
 * (media/gc.h). */
#ifndef QUIPU_MEDIA_CDN_ORIGIN_H
#define QUIPU_MEDIA_CDN_ORIGIN_H

#include "base/clock.h"
#include "base/rand.h"
#include "media/store/store.h"

#define ORIGIN_KEPT_MAX 4096 /* objects that a node has in mind; the rest waits in the log */
#define ORIGIN_FLYING_MAX 8  /* on their way at one time */
#define ORIGIN_RETRY_MS 5000 /* the first; then twice as long each time */
#define ORIGIN_RETRY_MAX_MS 300000

struct lanes;
struct node;
struct origin;

struct origin_config {
	struct node *node;
	struct clock *clock;
	struct rand *rand;
	struct media_store *from;
	struct lanes *lanes; /* object_copy.h */
	/* NULL: there is no origin any more, and what had to leave it is forgotten. */
	struct media_store *to;
	unsigned tries;
	uint64_t retry_ms, retry_max_ms; /* 0: as above */
};

struct origin_info {
	uint64_t comes, leaves, stuck; /* in the shards that this node leads */
	uint64_t lag_ms;	       /* since the first that has to come is final */
	unsigned kept, late, flying;   /* in memory; of them: to be tried again */
	bool rests;		       /* nothing gets through */
	uint64_t placed, removed;      /* since the start */
	char why[160];		       /* the last failure; empty: none since all went well */
};

struct origin *origin_new(const struct origin_config *cfg);
void origin_free(struct origin *o);
void origin_info(struct origin *o, struct origin_info *out);

#endif
