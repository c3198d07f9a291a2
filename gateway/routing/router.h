/* The router sends a command or query to the leader of the shard that owns a key, and retries
 * it until there is a result or the timeout expires. It performs no I/O itself, so the
 * simulator can run it.
 *
 * The caller obtains a call from router_alloc(), sets `arg`, and starts an operation with
 * router_start(). For other requests it also sets `id` or `shard`, `cb` and `cmd`,
 * and uses router_propose() or router_query(). After `cb`, it frees, retries or reuses the
 * call.
 *
 * After an unknown outcome, the router repeats the identical command, and the shard
 * deduplicates it. Of the shard's own rejections, only ST_CLOCK (the client's Lamport timestamp is
 * too far ahead) is retried automatically.
 *
 * Every command that a client causes passes through the router, which therefore also charges
 * the account's write rate (usage_rate.h). */
#ifndef QUIPU_GATEWAY_ROUTING_ROUTER_H
#define QUIPU_GATEWAY_ROUTING_ROUTER_H

#include "base/clock.h"
#include "base/list.h"
#include "base/map.h"
#include "base/rand.h"
#include "consensus/client/shard_client.h"
#include "gateway/limits/usage_rate.h"
#include "services/client.h"

#define WRITE_RATE_BUCKET "writes" /* the limit's name in responses and metrics */
#define WRITE_RATE_OVERHEAD 512	   /* bytes added to the size of each command */

#define ROUTER_CALLS_MAX 32768	      /* allocated calls */
#define ROUTER_BYTES_MAX (128u << 20) /* total size of their bodies */
#define ROUTER_SMALL_BYTES 64	      /* a command up to this size is exempt from that limit */
#define ROUTER_TIMEOUT_MS 10000	      /* default for timeout_ms */
#define ROUTER_BACKOFF_MIN_MS 10
#define ROUTER_BACKOFF_MAX_MS 200
#define ROUTER_PRIV_WORDS 16
#define ROUTER_BY_KEY UINT32_MAX /* the default of router_call.shard */
/* Queries of one client that may be at shard leaders at once. The others wait here, so a
 * client cannot fill a leader's queue, or a peer connection with large responses. */
#define ROUTER_CLIENT_QUERIES_MAX 4

struct router_call;
/* Completes a call. If `status` is 0, `res` is the shard's result and is valid during the
 * callback. Errors:
 *   ERR_UNAVAILABLE      no leader responded in time, and the command was not applied
 *   ERR_UNKNOWN_OUTCOME  the command may have been applied
 *   ERR_FORMAT           the request was malformed, which is a bug in the gateway */
typedef void router_cb(struct router_call *c, int status, const struct fsm_result *res);

struct router_call {
	struct service_call call;
	struct list link;		/* in router.open, ordered by deadline */
	struct list retry;		/* in router.waiting, or in its client's queue of queries */
	uint64_t deadline_ms, retry_ms; /* monotonic times of the timeout and the next retry */
	uint64_t id;			/* routing key, usually an account or group ID */
	uint32_t shard;			/* an existing shard to use instead, or ROUTER_BY_KEY */
	uint64_t payer;			/* key whose write rate the command counts against, or 0 */
	uint64_t client; /* scheduler key for ROUTER_CLIENT_QUERIES_MAX; 0 for no limit */
	struct cmd cmd;
	enum system_query_type query; /* set by router_query() */
	struct op_call op;	      /* set by router_start() */
	struct buf body;	      /* owns the bytes that `cmd` points to */
	struct router *router;
	router_cb *cb;
	void *arg;
	uint8_t attempts;	 /* retries with backoff so far */
	uint8_t ceiling_retries; /* retries after ST_CLOCK so far */
	bool is_query, in_flight;
	bool outcome_unknown; /* an earlier attempt may have been applied */
	/* Set for commands that the shard does not deduplicate: an unknown outcome is then
	 * final. */
	bool at_most_once;
	uint64_t priv[ROUTER_PRIV_WORDS]; /* for the caller; see ROUTER_STATE() */
};

/* Returns the caller's state in call `c` as a `struct tag`. Fails to compile if it does not fit. */
#define ROUTER_STATE(c, tag)                                                                  \
	({                                                                                    \
		static_assert(sizeof(struct tag) <= sizeof((c)->priv), #tag " is too large"); \
		(struct tag *)(void *)(c)->priv;                                              \
	})

struct router {
	struct shard_client *shards;
	struct clock *clock;
	struct rand *rand;
	struct list open;	  /* started calls */
	struct list waiting;	  /* calls that wait for a retry */
	struct list free, slabs;  /* unused calls, and the blocks that hold all calls */
	struct usage_rate writes; /* bytes per account; no limit unless the owner initializes it */
	struct scheduler *sched;  /* charged for the callbacks of queries; may be NULL */
	struct map windows;	  /* client -> its queries in flight */
	uint64_t next_ms;	  /* no retry is due before this time */
	uint32_t timeout_ms;	  /* for all calls; set it before the first one */
	uint32_t n_open;	  /* allocated calls */
	size_t bytes;		  /* total size of their bodies */
	/* Statistics. `full` counts allocations that a ROUTER_*_MAX limit refused. */
	uint64_t calls, retries, timeouts, full;
};

/* Borrows all arguments until router_release(). */
void router_init(struct router *r, struct shard_client *shards, struct clock *clock,
		 struct rand *rand);

/* Cancels all open calls without running their callbacks. */
void router_release(struct router *r);

/* Returns an unused call, or NULL if ROUTER_CALLS_MAX calls are allocated. */
struct router_call *router_alloc(struct router *r);

/* Makes the spans of the call's attempts children of `span`, if that is active. */
static inline void router_trace(struct router_call *c, const struct trace_span *span)
{
	c->call.raw.trace = span->context;
}

/* Lets the call's command wait for a later entry. */
static inline void router_defer(struct router_call *c, enum deferral deferral)
{
	c->call.raw.deferral = deferral;
}

/* Returns a call that is not in flight to the pool. */
void router_free(struct router *r, struct router_call *c);

/* Appends n bytes to c->body. The buffer may move, so take pointers into it only after the last
 * append. Returns ERR_FULL if the router would exceed ROUTER_BYTES_MAX. */
int router_append_body(struct router *r, struct router_call *c, const void *p, size_t n);

/* Appends an operation to c->body and starts it. For a SHARD target, the caller has set c->shard or
 * c->id. Returns like router_propose(), but never fails for a query or a small command. */
int router_start(struct router *r, struct router_call *c, struct op_call op);

/* Frees the call, and passes c->arg and the typed response to the operation's callback. This is the
 * default of c->cb. */
router_cb router_complete;

/* Starts proposing c->cmd, and copies c->cmd.send.body unless it is already in c->body. The
 * callback never runs before this function returns. On ERR_FULL it does not run at all, and the
 * caller still owns the call. */
int router_propose(struct router *r, struct router_call *c);
/* Copies a system command into a new call, and proposes it to `shard`. */
void router_propose_system(struct router_call *c, uint32_t shard, const struct system_cmd *cmd);

/* Starts a system query. The callback never runs before this function returns. */
void router_query(struct router *r, struct router_call *c, enum system_query_type type);

/* Retries the call from its callback, after a backoff. Returns false if the original deadline
 * has passed. */
bool router_retry(struct router *r, struct router_call *c);

/* Immediately retries a call that the caller has held since its callback. The original deadline
 * applies. */
void router_retry_now(struct router *r, struct router_call *c);

/* Frees the call without running its callback. A command may still be applied. */
void router_cancel(struct router *r, struct router_call *c);

/* Returns the monotonic time at which router_tick() is due, or UINT64_MAX. */
uint64_t router_deadline_us(const struct router *r);

/* Fails the calls that have timed out and starts the retries that are due. */
void router_tick(struct router *r);

#endif
