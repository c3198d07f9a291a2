/* The peer thread encrypts, writes, reads and decrypts for busy peer connections, in place of the
 * main loop. See docs/decisions/0095-peer-thread.md.
 *
 * While a connection is offloaded, the thread owns its socket I/O, its TLS state and the draining
 * end of its send queue. The main loop keeps the handshake, the framing, the timeouts and all
 * callbacks, and it ends the offload before it closes the connection.
 *
 * Call these functions from the main loop. */
#ifndef QUIPU_CONSENSUS_TRANSPORT_PEER_THREAD_H
#define QUIPU_CONSENSUS_TRANSPORT_PEER_THREAD_H

#include "consensus/transport/peer_impl.h"

#include <uv.h>

/* The thread stops reading a socket while this much plaintext waits for the main loop. */
#define PEER_READ_AHEAD_MAX (2u << 20)

struct peer_thread;
struct peer_offload; /* the thread's state of one connection */

/* Starts the thread, which sleeps while no connection is offloaded. It signals `main_wakeup` when
 * peer_offload_receive() has a result, and while a long send queue drains. Returns 0, or an error
 * if the thread or its descriptor cannot be created. */
int peer_thread_open(struct peer_thread **out, uv_async_t *main_wakeup, struct err *e);

/* Joins and frees the thread. No connection may be offloaded. Accepts NULL. */
void peer_thread_close(struct peer_thread *t);

/* Blocks until the thread has run since the previous call, if any connection is offloaded. Call it
 * from a timer, so that a slow or stuck thread is detected as a slow or stuck main loop. */
void peer_thread_check(struct peer_thread *t);

/* Offloads an established connection that has no unwritten output except in `queue`. `fd` is
 * nonblocking, and `tls` is NULL without TLS. All three must outlast the offload. */
struct peer_offload *peer_offload_start(struct peer_thread *t, int fd, struct tls *tls,
					struct peer_queue *queue);

/* Waits until the thread has released the connection, and frees `o`. Appends the output that is
 * encrypted but unwritten to `unsent`, and otherwise behaves like peer_offload_receive(). */
int peer_offload_stop(struct peer_offload *o, struct buf *plain, struct buf *unsent, struct err *e);

/* Enclose each addition to the connection's send queue. Both accept NULL. */
void peer_offload_lock(struct peer_offload *o);
void peer_offload_unlock(struct peer_offload *o);

/* Returns the bytes that the thread has taken from the queue but not written. Accepts NULL. */
size_t peer_offload_unsent(const struct peer_offload *o);

/* Makes the thread write the queued messages. */
void peer_offload_flush(struct peer_offload *o);

/* Appends the received plaintext to `plain`. Returns 0, or ERR_CLOSED or ERR_TLS if the connection
 * failed after those bytes. */
int peer_offload_receive(struct peer_offload *o, struct buf *plain, struct err *e);

#endif
