/* Gateway loops: threads that run WebSocket sessions (docs/decisions/0053-gateway-loops.md).
 *
 * The main loop accepts a connection and serves its HTTP upgrade. It then passes the socket and the
 * TLS state to the loop with the fewest connections, where they stay. Each gateway loop has its own
 * scheduler, router and WebSocket server, and reaches the shards through a relay
 * (consensus/client/relay.h). Without gateway loops, sessions run on the main loop.
 *
 * Call all functions from the main loop. */
#ifndef QUIPU_GATEWAY_WS_LOOPS_H
#define QUIPU_GATEWAY_WS_LOOPS_H

#include "base/server/conf.h"
#include "gateway/ws/conn.h"

struct gateway_loops;

/* Starts the gateway loops. `io` and `ws` belong to the main loop, and `env` is the model for
 * the sessions of the other loops. All arguments are borrowed until gateway_loops_close(), which
 * the caller must also call after an error. Fails if a thread cannot be started. */
int gateway_loops_open(struct gateway_loops **out, const struct conf *conf, struct io_context *io,
		       struct ws_server *ws, const struct session_env *env, struct err *e);
/* Stops the threads and closes their connections. Accepts NULL. */
void gateway_loops_close(struct gateway_loops *loops);

/* Like ws_server_accept(), but chooses the loop. */
void gateway_loops_accept(struct gateway_loops *loops, int fd, struct tls_conn *tls,
			  uint64_t client, enum wire_format format, const uint8_t *p, size_t n);
/* Returns the number of loops that are seconds overdue. They receive no new connections. */
unsigned gateway_loops_stuck(const struct gateway_loops *loops);
/* Sends each gateway loop a copy of the token keys. Call it before the first connection. */
void gateway_loops_set_keys(struct gateway_loops *loops, const struct token_keys *keys);
/* Calls ws_server_drain() on every loop. */
void gateway_loops_drain(struct gateway_loops *loops, unsigned steps_left);
/* Calls sched_shed_connections() on the main loop, and divides the rest of `n` among the others. */
void gateway_loops_shed(struct gateway_loops *loops, uint32_t n);

/* Start the requests of the gateway loops before the node runs, and publish the responses
 * afterwards. */
void gateway_loops_poll(struct gateway_loops *loops);
void gateway_loops_flush(struct gateway_loops *loops);

#endif
