/* The Kafka protocol without sockets. A session turns the bytes of one connection into requests,
 * authenticates the client and calls the handlers (request.h). port.c connects sessions to the
 * network, and the fuzzer drives them directly.
 *
 * A session does not start a request until the previous response has been sent, so it buffers
 * at most one of each. Call all functions from the node's event loop. */
#ifndef QUIPU_GATEWAY_KAFKA_SERVER_H
#define QUIPU_GATEWAY_KAFKA_SERVER_H

#include "gateway/kafka/request.h"

#define KAFKA_ANONYMOUS_REQUEST_MAX 4096 /* bytes of a request before authentication */
#define KAFKA_ANONYMOUS_REQUESTS 8	 /* requests before authentication; clients need 4 */
#define KAFKA_AUTHENTICATE_MS 10000	 /* from the connection to its authentication */
#define KAFKA_SEND_MS 30000		 /* for the client to read a response */
#define KAFKA_IDLE_MS 600000		 /* between requests; the default of Kafka brokers */

/* Copies `env`, in which the server creates `fetcher` and `groups`. The server's timers run from
 * node_tick(). */
struct kafka_server *kafka_server_new(const struct kafka_env *env);
/* Call after freeing all sessions and before closing the node. Accepts NULL. */
void kafka_server_free(struct kafka_server *server);

/* Creates a session for a client at the IP address `host`, which is copied. wake(arg) reports that
 * the session's state may have changed, and must not call into the server. */
struct kafka_session *kafka_session_new(struct kafka_server *server, const char *host,
					void (*wake)(void *arg), void *arg);
/* Cancels the request in progress. Must not be called from a handler. */
void kafka_session_free(struct kafka_session *s);

/* What the owner of a session must do next. */
enum kafka_session_state {
	KAFKA_SESSION_READ,  /* append received bytes to kafka_session_input() */
	KAFKA_SESSION_RUN,   /* call kafka_session_run() */
	KAFKA_SESSION_WAIT,  /* wait for wake() */
	KAFKA_SESSION_WRITE, /* send kafka_session_output(), then call kafka_session_sent() */
	KAFKA_SESSION_CLOSE, /* close the connection and free the session */
};
enum kafka_session_state kafka_session_state(const struct kafka_session *s);

struct buf *kafka_session_input(struct kafka_session *s);
/* Starts the next request. */
void kafka_session_run(struct kafka_session *s);
/* Returns the unsent part of the response. */
struct cursor kafka_session_output(const struct kafka_session *s);
/* Consumes the first n bytes of that output. */
void kafka_session_sent(struct kafka_session *s, size_t n);

bool kafka_session_is_authenticated(const struct kafka_session *s);
/* Returns the bytes of memory that the session's request and response occupy. */
size_t kafka_session_buffered(const struct kafka_session *s);

#endif
