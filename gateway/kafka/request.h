/* The interface between the Kafka server (server.c) and the handlers of its APIs, which apis.c
 * lists. Handlers perform no I/O, and all functions run on the node's event loop.
 *
 * As on a Kafka broker, a connection has one request in progress at a time. A handler decodes
 * r->in, appends the response body to r->out, and ends the request with kafka_respond() or
 * kafka_reject(). It may do so later, if it sets r->cancel before it returns.
 *
 * The server charges each request and its response to the auditor. A handler charges any further
 * work itself (quota.h). */
#ifndef QUIPU_GATEWAY_KAFKA_REQUEST_H
#define QUIPU_GATEWAY_KAFKA_REQUEST_H

#include "base/list.h"
#include "gateway/kafka/codec.h"

#define KAFKA_TOPIC "messages"	     /* the only topic; its partitions are the shards */
#define KAFKA_REQUEST_MAX (1u << 20) /* bytes, after authentication */
#define KAFKA_TOPICS_MAX 256	     /* topics or other resources per request */
#define KAFKA_PARTITIONS_MAX 4096    /* partitions per request */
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
	int api, version; /* the version is within the range that apis.c gives */
	/* These fields and the bytes behind them are valid until the request ends. */
	struct cursor in;	    /* the request body */
	struct kafka_str client_id; /* empty, not null, if the client sent none */
	const char *client_host;    /* the client's IP address */
	const char *principal;	    /* the name of the auditor credential */
	/* The response. It already holds the frame's length and header, so only append. */
	struct buf out;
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

/* Ends the request and queues r->out. It never calls a handler or a cancel function: the next
 * request of the connection starts later in the loop iteration. */
void kafka_respond(struct kafka_request *r);

/* Ends a request that has no valid response, and closes the connection later in the loop
 * iteration. `reason` is a constant for the log. */
void kafka_reject(struct kafka_request *r, const char *reason);

/* Returns true if r->in was read completely and without error. Otherwise rejects the request. */
bool kafka_decoded(struct kafka_request *r);

/* Copies the length of an array from the request to the response, and returns it. Null counts as
 * empty, and more than `max` is an error. */
int32_t kafka_echo_count(struct kafka_request *r, int32_t max);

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

struct kafka_api {
	enum kafka_api_key key;
	int min_version, max_version;
	kafka_handler *handler;
	enum kafka_access {
		KAFKA_AUTHENTICATED,
		KAFKA_ANONYMOUS, /* allowed before authentication */
	} access;
};

/* The APIs that the server supports, in ascending order of keys. */
extern const struct kafka_api kafka_apis[];
extern const unsigned kafka_n_apis;

#endif
