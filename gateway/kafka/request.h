/* The interface between the Kafka server (server.c) and the handlers of the APIs in
 * protocol/messages.tbl. Handlers perform no I/O, and all functions run on the node's event loop.
 *
 * As on a Kafka broker, a connection has one request in progress at a time. A handler reads its
 * member of r->req, fills that of r->res, and ends the request with kafka_respond() or
 * kafka_reject(). It may do so later, if it sets r->cancel before it returns.
 *
 * The server charges each request and its response to the auditor. A handler charges any further
 * work itself (quota.h). */
#ifndef QUIPU_GATEWAY_KAFKA_REQUEST_H
#define QUIPU_GATEWAY_KAFKA_REQUEST_H

#include "base/list.h"
#include "gateway/kafka/protocol/messages.h"

#define KAFKA_TOPIC "messages"	     /* the only topic; its partitions are the shards */
#define KAFKA_REQUEST_MAX (1u << 20) /* bytes, after authentication */
#define KAFKA_HOST_MAX 256	     /* size of an advertised host name, with its terminator */

/* The parts of the node that handlers use. They outlive the server. */
struct kafka_env {
	struct node *node;
	struct router *router;
	struct clock *clock;
	struct rand *rand;
	const struct conf *conf;
	struct auditor_gate *auditors;
	struct kafka_brokers *brokers;
	struct kafka_fetcher *fetcher;
	struct kafka_groups *groups; /* the group coordinator */
};

struct kafka_request {
	const struct kafka_env *env;
	const struct kafka_api *api;
	int version; /* at most the API's last */
	/* These fields and the memory behind them are valid until the request ends. */
	union kafka_any_request req;
	union kafka_any_response res; /* zeroed at first */
	struct kafka_pool pool;
	struct kafka_str client_id; /* empty, not null, if the client sent none */
	const char *client_host;    /* the client's IP address */
	const char *principal;	    /* the name of the auditor credential */
	struct buf out; /* the encoded response; a handler may only reserve space in it */
	/* Runs if the connection closes while the request is in progress, which ends the request.
	 * The handler must drop its references to `r`, and must not respond. */
	void (*cancel)(struct kafka_request *r);
	void *arg; /* for the handler */

	/* Private to quota.c. */
	struct kafka_quota *quota; /* NULL before authentication */
	struct {
		struct list link;
		void (*resume)(struct kafka_request *r); /* NULL unless the request waits */
		uint64_t since_ms, waited_ms;
		size_t read_bytes;
	} admission;
};

typedef void kafka_handler(struct kafka_request *r);

#define STRUCT(...)
#define API(key, api, ...) kafka_handler kafka_##api;
#include "gateway/kafka/protocol/messages.tbl"

/* Encodes r->res, ends the request and queues the response. It never calls a handler or a cancel
 * function: the next request of the connection starts later in the loop iteration. */
void kafka_respond(struct kafka_request *r);

/* Ends a request that has no valid response, and closes the connection later in the loop
 * iteration. `reason` is a constant for the log. */
void kafka_reject(struct kafka_request *r, const char *reason);

/* Logs a rate-limited warning that the request's version, or else its whole API, is unsupported. */
void kafka_warn_unsupported(struct kafka_request *r, bool only_version);

/* Return zeroed memory, or a copy of `s`, that is freed when the request ends. */
void *kafka_alloc(struct kafka_request *r, size_t size);
struct kafka_str kafka_copy(struct kafka_request *r, struct kafka_str s);

/* Gives an array of the response `count` zeroed items, and returns them. */
#define KAFKA_NEW(r, array, count)     \
	((array).n = (int32_t)(count), \
	 (array).items = kafka_alloc(r, (size_t)(array).n * sizeof *(array).items))

/* Gives the response's array `to` the topic names and partition indexes of the request's array
 * `from`. Further arguments initialize each partition. */
#define KAFKA_ECHO_PARTITIONS(r, to, from, ...)                                           \
	do {                                                                              \
		KAFKA_NEW(r, to, (from).n);                                               \
		for (int32_t t_ = 0; t_ < (to).n; t_++) {                                 \
			auto in_ = (from).items[t_].partitions;                           \
			auto out_ = KAFKA_NEW(r, (to).items[t_].partitions, in_.n);       \
                                                                                          \
			(to).items[t_].name = (from).items[t_].name;                      \
			for (int32_t p_ = 0; p_ < in_.n; p_++)                            \
				out_[p_] = (typeof(*out_)){ .index = in_.items[p_].index, \
							    __VA_ARGS__ };                \
		}                                                                         \
	} while (0)

/* A node's advertised address. The broker ID is the node ID. */
struct kafka_broker {
	int32_t id, port;
	char host[KAFKA_HOST_MAX];
};

/* Returns the address of node `id`, or NULL if that node is unreachable or has no Kafka port. */
const struct kafka_broker *kafka_broker(const struct kafka_env *env, uint64_t id);

/* Returns the node that leads `shard`, or 0 if it is unknown. Sets *term, if not NULL, to the Raft
 * term. `shard` must exist. */
uint64_t kafka_shard_leader(const struct kafka_env *env, uint32_t shard, uint64_t *term);

/* Returns the ID of the topic (KIP-516), which is the same on all nodes. */
struct kafka_uuid kafka_topic_id(const struct kafka_env *env);

/* Checks that a request names the topic: by `id` if that is set, and otherwise by `name`. */
enum kafka_error kafka_check_topic(const struct kafka_env *env, struct kafka_str name,
				   struct kafka_uuid id);

/* Returns true if `topic` is the topic, and `partition` is below `n_shards`. */
bool kafka_is_partition(struct kafka_str topic, int32_t partition, uint32_t n_shards);

/* Returns a flag for each of `n_shards` shards, which is set if `topics` names it or is null. */
bool *kafka_named_shards(struct kafka_request *r, struct kafka_topic_indexes_array topics,
			 uint32_t n_shards);

/* Checks that this node leads a partition. `epoch` is the leader epoch that the client expects,
 * or -1. On success, sets *current to the actual epoch. */
enum kafka_error kafka_check_partition(const struct kafka_env *env, struct kafka_str topic,
				       int32_t partition, int32_t epoch, int32_t *current);

/* Calls `handler` at the monotonic time due_ms or up to 20 ms later, unless the request has ended.
 * A request has one timer. */
void kafka_set_timer(struct kafka_request *r, uint64_t due_ms, kafka_handler *handler);

/* Reports that the handler holds `bytes` more of memory until the request ends. They count against
 * gateway.buffer_max. */
void kafka_hold(struct kafka_request *r, size_t bytes);

/* Creates the state that all Fetch requests share. Borrows `env`. */
struct kafka_fetcher *kafka_fetcher_new(const struct kafka_env *env);
/* No Fetch request may be in progress. */
void kafka_fetcher_free(struct kafka_fetcher *fetcher);

#endif
