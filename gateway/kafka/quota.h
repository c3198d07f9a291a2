/* The two rate limits of an auditor's Kafka connections to this node.
 *
 * Reads of the log count against the read rate, which HTTP shares (gateway/auth/auditor.h). All
 * other work counts against the request rate. The limits are separate so that a consumer that reads
 * as fast as it may can still send heartbeats, commit and rebalance without delay.
 *
 * Work is admitted while a limit is not exhausted, and is then charged, even into debt. A handler
 * that can cause much work therefore asks for admission before each step. The requests of one
 * auditor are admitted in the order in which they began to wait.
 *
 * Call all functions from the node's event loop. */
#ifndef QUIPU_GATEWAY_KAFKA_QUOTA_H
#define QUIPU_GATEWAY_KAFKA_QUOTA_H

#include "gateway/kafka/request.h"

/* The request rate is measured in bytes: those of requests and responses, and the costs below.
 * The burst is one second of it. */
#define KAFKA_REQUEST_RATE (16u << 20)
#define KAFKA_COST_STEP (4u << 10)   /* a request, a query, or a search for a group or member */
#define KAFKA_COST_WRITE (32u << 10) /* a Raft command */
#define KAFKA_COST_TIME_SEARCH (64u << 10) /* a binary search in the log */

/* Functions for handlers. Before authentication, only kafka_charge() may be called. */

/* Returns true if the request rate allows the next step now. Otherwise calls `resume` later, unless
 * the request has ended. The first admission that `resume` asks for is granted. */
bool kafka_admit(struct kafka_request *r, kafka_handler *resume);
/* Charges `cost` to the request rate. Charge work when it starts, because the client may disconnect
 * before it completes. */
void kafka_charge(struct kafka_request *r, size_t cost);

/* Like kafka_admit(), for reading one page of the log. It may be called again while the request
 * waits. Follow each success with kafka_end_read(), before the request ends. */
bool kafka_begin_read(struct kafka_request *r, kafka_handler *resume);
/* Charges `bytes` to the read rate. That many bytes of the response are then exempt from the
 * request rate. */
void kafka_end_read(struct kafka_request *r, size_t bytes);

/* Returns the throttle_time_ms for the response to a Fetch. Clients from KIP-219 on wait for that
 * long. Older ones only report it, so they receive the time for which the request was delayed. */
int32_t kafka_throttle_ms(struct kafka_request *r, bool client_waits);

/* Functions for the server. */

struct auditor;

/* Borrows `env`. Waiting requests resume from node_tick(). */
struct kafka_quotas *kafka_quotas_new(const struct kafka_env *env);
/* All quotas must have been released. */
void kafka_quotas_free(struct kafka_quotas *quotas);

/* Counts a new connection of `auditor` and returns the auditor's quota, or returns NULL if the
 * auditor already has kafka.auditor_connections. */
struct kafka_quota *kafka_quota_acquire(struct kafka_quotas *quotas, const struct auditor *auditor);
/* Reverses kafka_quota_acquire(). Accepts NULL. */
void kafka_quota_release(struct kafka_quota *quota);

/* Charges the response of a request that ends, and stops its wait for admission. */
void kafka_quota_end_request(struct kafka_request *r);

#endif
