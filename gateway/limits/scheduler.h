/* Shares the event loop's time and the gateway's buffer memory between clients.
 *
 * A client is an account or, before authentication, a network address. Resources are
 * shared per client, so opening more connections does not buy a larger share.
 *
 * Time. A connection asks for permission before it processes input. Each client may use
 * one quantum per loop iteration, and an overrun is carried forward as debt (deficit round
 * robin: Shreedhar and Varghese, SIGCOMM 1995). A client without a backlog runs at once;
 * the others wait in a queue. Each of these two classes has SCHED_BUDGET_US per iteration,
 * after which the loop returns to Raft. Waiting input stays in the socket, so TCP slows the
 * sender down and nothing is dropped.
 *
 * Quota. Fair shares alone let one account use all idle time, and everything else on the
 * machine then queues for a CPU. An account is therefore also limited to a percentage of
 * elapsed time, like Kafka's request quotas (KIP-124). Addresses have no quota, because any
 * number of users can share one.
 *
 * Memory. A connection reports the bytes that it has buffered. When the total exceeds the
 * budget, the scheduler closes connections of the clients that hold the most.
 *
 * Call all functions from the event loop that owns the scheduler. */
#ifndef QUIPU_GATEWAY_LIMITS_SCHEDULER_H
#define QUIPU_GATEWAY_LIMITS_SCHEDULER_H

#include "base/clock.h"
#include "base/list.h"
#include "base/map.h"
#include "gateway/limits/usage_rate.h"

#define SCHED_QUANTUM_US 250
#define SCHED_BUDGET_US 3000
#define SCHED_QUOTA_BURST_S 1 /* an idle account saves up this many seconds of its quota */
/* One piece of work counts for at most this much quota. A longer one means that the process
 * was stalled, and must not lock the account out. */
#define SCHED_CHARGE_MAX_US 20000
/* A client with at most this many connections never loses one to make room for others. */
#define SCHED_CONNECTIONS_KEPT 64

struct sched_client {
	uint64_t key;	      /* account ID, or see sched_address_key() */
	struct list link;     /* in scheduler.queue while `waiting` is not empty */
	struct list conns;    /* not evicted, oldest first */
	struct list crowded;  /* in scheduler.crowded */
	struct list waiting;  /* its connections that wait for time, oldest first */
	uint64_t debt_us;     /* time used and not yet covered by quanta */
	uint64_t iteration;   /* loop iteration in which it last received a quantum */
	uint64_t bytes;	      /* buffered by all of its connections */
	uint32_t references;  /* connections, including evicted ones that are still closing */
	uint32_t connections; /* not evicted */
	bool throttled;	      /* it waits for its quota */
};

struct sched_conn;
struct sockaddr;

struct sched_ops {
	/* Does the work that sched_begin() deferred. May call sched_defer() or free `c`. */
	void (*resume)(struct sched_conn *c);
	/* Closes the connection, now or soon. May free `c`, but no other connection. */
	void (*evict)(struct sched_conn *c);
};

/* The scheduler's view of one connection. The owner embeds it and only reads it. */
struct sched_conn {
	const struct sched_ops *ops;
	struct sched_client *client;
	struct list link;      /* in client->conns */
	struct list buffering; /* in scheduler.buffering */
	struct list wait;      /* in client->waiting */
	size_t bytes;	       /* buffered */
	bool evicted;
};

struct scheduler {
	struct clock *clock;
	uint64_t seed;
	struct map clients;	      /* key -> struct sched_client */
	struct list buffering;	      /* connections that hold buffers, longest first */
	struct list crowded;	      /* clients above SCHED_CONNECTIONS_KEPT */
	struct list queue;	      /* clients with waiting connections */
	uint64_t queue_us;	      /* none of them can run before this time */
	struct usage_rate quota;      /* microseconds of work per account */
	struct sched_client *running; /* the client that is working now, or NULL */
	uint64_t started_us;	      /* of the running client's work */
	uint64_t spent_us;	      /* part of SCHED_BUDGET_US that is used */
	uint64_t iteration;	      /* counts the calls of sched_run() */
	uint64_t bytes, bytes_max;    /* buffered by all connections, and the memory budget */
	/* After evictions for memory, sched_may_buffer() limits each client to `ceiling` bytes
	 * until ceiling_until_us. */
	uint64_t ceiling, ceiling_until_us;
};

/* `clock` is borrowed. `seed` is random and secret; it keys the hash of addresses. */
void sched_init(struct scheduler *s, struct clock *clock, uint64_t bytes_max, uint64_t seed);
/* Enables the quota, for about `accounts` active accounts, unless `percent` is 0. */
void sched_set_quota(struct scheduler *s, unsigned percent, uint64_t accounts);
/* All connections must have been removed. */
void sched_release(struct scheduler *s);

/* Returns the client key of a network address. The key of an account is its ID; the two
 * kinds never collide, and neither is 0. */
uint64_t sched_address_key(const struct scheduler *s, const uint8_t address[8]);
/* The same for the peer of a socket. */
uint64_t sched_sockaddr_key(const struct scheduler *s, const struct sockaddr *addr);

/* Registers a connection of client `key`. `ops` is borrowed until sched_remove(). */
void sched_add(struct scheduler *s, struct sched_conn *c, const struct sched_ops *ops,
	       uint64_t key);
void sched_remove(struct scheduler *s, struct sched_conn *c);
/* Moves a connection that is not waiting, and its buffered bytes, to client `key`. */
void sched_assign(struct scheduler *s, struct sched_conn *c, uint64_t key);

/* Returns true if the connection may work now; the caller then calls sched_end(), even if
 * the work freed the connection. Otherwise queues it for ops->resume. Calls do not nest. */
bool sched_begin(struct scheduler *s, struct sched_conn *c);
void sched_end(struct scheduler *s);
/* Adds time that was spent elsewhere on behalf of the running client. */
void sched_charge(struct scheduler *s, uint64_t us);
/* Charges the time since start_us to the quota of client `key`, for work that was done
 * outside sched_begin() and sched_end(). */
void sched_charge_quota(struct scheduler *s, uint64_t key, uint64_t start_us);
/* Returns true when the running client has used its quantum and should yield. */
bool sched_expired(const struct scheduler *s);
/* Queues the connection for ops->resume, unless it is already waiting. */
void sched_defer(struct scheduler *s, struct sched_conn *c);
/* Takes the connection out of the queue, if it is waiting. */
void sched_cancel(struct sched_conn *c);

static inline bool sched_is_waiting(const struct sched_conn *c)
{
	return !list_empty(&c->wait);
}

/* Returns false if connections were evicted for memory within the last second, and `bytes` more
 * would make the client one of the largest holders. Admitting it would only displace a similar
 * client, so that neither finishes. */
bool sched_may_buffer(const struct scheduler *s, const struct sched_conn *c, size_t bytes);
/* Records that the connection now buffers `bytes`. Never evicts. */
void sched_set_buffered(struct scheduler *s, struct sched_conn *c, size_t bytes);

/* Ends a loop iteration: resumes waiting connections and enforces the memory budget. */
void sched_run(struct scheduler *s);
/* Returns the monotonic time by which the loop must call sched_run(), or UINT64_MAX. */
uint64_t sched_deadline_us(const struct scheduler *s);
/* Closes up to `n` of the oldest connections of the clients that have the most, and returns how
 * many it has closed. */
uint32_t sched_shed_connections(struct scheduler *s, uint32_t n);

#endif
