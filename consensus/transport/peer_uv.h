/* State shared by peer.c and peer_uv.c: connections, peers and the transport that owns them. */
#ifndef QUIPU_CONSENSUS_TRANSPORT_PEER_UV_H
#define QUIPU_CONSENSUS_TRANSPORT_PEER_UV_H

#include "base/os/addr.h"
#include "base/list.h"
#include "base/crypto/tls.h"
#include "consensus/transport/peer.h"
#include "consensus/transport/peer_impl.h"
#include "consensus/transport/peer_thread.h"

#include <uv.h>

enum state { RESOLVE, CONNECT, TLS_HANDSHAKE, HELLO, AWAIT_WELCOME, UP, CLOSED };

enum address_source { ADDRESS_CONFIGURED, ADDRESS_IN_TABLE, ADDRESS_SUGGESTED, ADDRESS_SOURCES };

/* One of the addresses at which a peer may be listening. */
struct dial_target {
	struct addr addr;    /* port 0 if there is none */
	unsigned attempts;   /* since the last success; selects the resolved address */
	uint64_t last_error; /* hash of the reason for the last failure */
};

struct peer_conn {
	struct list link; /* net->conns */
	struct peer_transport *net;
	struct transport_peer *peer; /* NULL for an accepted connection until it is UP */
	/* For an accepted connection, the authenticated peer while the handshake completes. */
	struct transport_peer *from_peer;
	enum address_source target;				   /* of a dialed connection */
	enum { DISK_OK, REJECTED_LOCALLY, REJECTED_BY_PEER } disk; /* which side rejected a disk */
	uint64_t boot; /* from the peer's hello; changes when the peer restarts */
	enum state state;
	bool dialed;			   /* this node initiated the connection */
	bool writing, tcp_open, resolving; /* libuv holds a write, the socket, or a lookup */
	bool broken; /* it has failed with `error`, and the event loop will close it */
	uv_tcp_t tcp;
	uv_getaddrinfo_t gai;
	uv_connect_t creq;
	uv_write_t wreq;
	struct tls *tls;	    /* NULL without TLS */
	char name[TLS_NAME_MAX];    /* of the peer's certificate */
	char from[64];		    /* address, for the log */
	struct in6_addr source;	    /* of an accepted connection */
	struct buf plain;	    /* received plaintext, not yet delivered */
	struct buf out;		    /* to be written; TLS may add to it at any time */
	struct buf inflight;	    /* owned by libuv while `writing` */
	size_t out_at, inflight_at; /* bytes already written from each buffer */
	uint64_t deadline_ms;	    /* of the handshake */
	uint64_t rx_ms, tx_ms;	    /* times of the last read and write */
	struct err error;	    /* reason for a deferred failure */
	/* While this is not NULL, the peer thread uses the socket and `tls`, and `out` is empty. */
	struct peer_offload *offload;
	uint64_t period_start_ms, period_bytes; /* recent messages in both directions */
};

struct transport_peer {
	uint64_t id;  /* 0 if the slot is unused */
	bool dropped; /* removed; freed once its connections are closed */
	struct dial_target targets[ADDRESS_SOURCES];
	enum address_source next_target;
	uint64_t last_error;	/* as in struct dial_target, for accepted connections */
	struct peer_conn *conn; /* the established connection, or NULL */
	struct peer_conn *dial; /* the outgoing connection, or NULL */
	struct peer_queue queue;
	uint64_t retry_ms, dial_at_ms; /* current backoff, and time of the next attempt */
	uint64_t boot;		       /* of the last established connection */
	uint64_t restarting_until_ms;  /* see PEER_RESTART_MS */
	struct peer_stats stats;
};

struct peer_transport {
	struct net net;
	uv_loop_t *loop;
	struct rand *rand;
	uint64_t boot; /* random; lets peers detect a restart of this node */
	/* Copied from struct transport_config. */
	uint64_t self, bootstrap_nodes, restore_id;
	uint8_t cluster_id[16], disk_id[16];
	uint32_t shards;
	unsigned roles;
	bool joined;
	struct peer_admission admit;
	char cluster[PEER_CLUSTER_NAME_MAX + 1];
	unsigned keepalive_ms, timeout_ms, tick_ms;
	uint64_t offload_rate;
	struct peer_thread *thread;	 /* NULL if offload_rate is 0 */
	struct tls_ctx *server, *client; /* NULL without TLS */
	struct transport_peer peers[PEER_ID_LIMIT];
	struct transport_peer seeds[PEER_SEEDS_MAX]; /* of a worker; their ID is 0 */
	unsigned n_seeds;
	char refusal[160]; /* of a worker: the last rejection since a node accepted it */
	struct list conns;
	unsigned n_accepting; /* incoming handshakes in progress */
	uint16_t port;
	uv_tcp_t listener;
	uv_timer_t timer;
	uv_async_t async;
	uint64_t ticked_ms; /* when the timer last ran */
	/* Failed connections of unidentified peers: when one was last logged, and their number. */
	uint64_t rejection_log_ms, rejections;
	unsigned open; /* reference count: open libuv handles and lookups */
	bool closing;
	void (*closed)(void *arg);
	void *closed_arg;
	/* Scratch space that all connections share. */
	uint8_t *read_buffer;	/* PEER_READ_BYTES of ciphertext from a socket */
	uint8_t *record_buffer; /* collects small messages into one TLS record */
};

/* Drops a reference to the transport. The last one frees it. */
void transport_unref(struct peer_transport *t);

/* Frees a removed peer if it has no connections left. */
void transport_reap_peer(struct transport_peer *p);

/* Returns the peer, or NULL if it is unknown or removed. */
struct transport_peer *transport_find_peer(struct peer_transport *t, uint64_t id);

/* Formats a node's certificate name: node-ID.CLUSTER.quipu. */
void transport_node_name(const struct peer_transport *t, uint64_t id, char out[TLS_NAME_MAX]);

/* Sets *roles to those in the worker certificate `name`. Returns 0, or ERR_TLS if the name is not
 * that of a worker of this cluster or is revoked. */
int transport_check_worker_name(const struct peer_transport *t, const char *name, unsigned *roles,
				struct err *e);

/* Allocates a connection and starts its handshake timeout. */
struct peer_conn *peer_conn_new(struct peer_transport *t, bool dialed);

/* Starts the handshake on a connected socket. */
void peer_conn_start(struct peer_conn *c);

/* Writes queued data until the socket would block, or lets the peer thread do so. */
void peer_conn_flush(struct peer_conn *c);

/* Delivers the messages that the peer thread has read from an offloaded connection. */
void peer_conn_receive(struct peer_conn *c);

/* Moves an established connection to or from the peer thread, according to its recent traffic. It
 * may deliver messages, so call it only from the timer. */
void peer_conn_choose_thread(struct peer_conn *c);

/* Closes the connection, and calls on_down() if it was established. */
void peer_conn_close(struct peer_conn *c);

/* Logs the error and closes the connection. */
void peer_conn_fail(struct peer_conn *c, const struct err *e);

/* Schedules peer_conn_fail() on the event loop, for contexts that must not run callbacks. */
void peer_conn_fail_later(struct peer_conn *c, const struct err *e);

/* Frees a closed connection once libuv has released its socket and address lookup. */
void peer_conn_release(struct peer_conn *c);

#endif
