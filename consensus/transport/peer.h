/* Implements struct net with one mutual TLS 1.3 connection per pair of nodes, shared by all
 * shards.
 *
 * Both nodes dial, so it is enough that one knows the other's address. If the handshakes cross, the
 * one that the lower ID dialed prevails. Successive attempts rotate through the peer's addresses
 * from the configuration, from transport_set_peer() and from net_ops.suggest_address.
 *
 * After the TLS handshake, each side sends a hello with its protocol version, cluster, node ID and
 * disk ID. Its certificate must come from the cluster's CA and be named node-ID.CLUSTER.quipu. The
 * dialer completes the handshake with a welcome, so no message is delivered before both sides have
 * accepted. A failed connection is redialed with backoff.
 *
 * A worker, which is a process without the log role, has no ID and does not listen. It dials every
 * node, and dials its seed addresses while it is connected to no node whose address it knows. Its
 * certificate is named worker-NAME.ROLES.CLUSTER.quipu, which no node ID matches. A node reports
 * each worker's connection under a temporary peer ID of at least NODE_ID_LIMIT, with those roles.
 *
 * Each message is preceded by its length (u32), and length 0 is a keepalive.
 *
 * Without certificates, connections are unencrypted and restricted to loopback, and workers have
 * all roles. */
#ifndef QUIPU_CONSENSUS_TRANSPORT_PEER_H
#define QUIPU_CONSENSUS_TRANSPORT_PEER_H

#include "base/cluster/cert_name.h"
#include "base/err.h"
#include "base/rand.h"
#include "consensus/transport/net.h"

#define PEER_CLUSTER_NAME_MAX 40
#define PEER_KEEPALIVE_MS 500
#define PEER_TIMEOUT_MS 2000
#define PEER_CONNECT_MS 1000   /* time limit for TCP's handshake; the next address is tried then */
#define PEER_HANDSHAKE_MS 5000 /* time limit for the whole handshake */
#define PEER_SEEDS_MAX 9
#define PEER_ACCEPTING_MAX 128 /* incoming handshakes in progress */
#define PEER_RETRY_MIN_MS 50
#define PEER_RETRY_MAX_MS 2000
/* A peer that stops accepting TCP connections is probably restarting, and may not know this node's
 * address. For PEER_RESTART_MS, nodes therefore use a lower maximum. */
#define PEER_RESTART_MS 60000
#define PEER_RESTART_RETRY_MAX_MS 200
/* Bytes per second. Below this, waking another thread costs about as much as the I/O itself. */
#define PEER_OFFLOAD_RATE (2u << 20)

struct tls_files;

struct peer_address {
	uint64_t id;
	const char *addr; /* host:port */
};

/* Additional admission checks for peers; see peer_disks.h. */
struct peer_admission {
	/* Returns 0 to accept a peer, ERR_PERM to reject its disk, or ERR_FAULTY if this node
	 * must not communicate at all. */
	int (*admit)(void *arg, uint64_t id, const uint8_t disk_id[16], bool joined, struct err *e);
	/* Reports that a peer rejected this node's disk. Returns true to close all connections. */
	bool (*on_rejected)(void *arg, uint64_t id, const char *reason);
	void *arg;
	/* Optional. Returns true if the worker certificate `name` is revoked. */
	bool (*is_revoked)(void *arg, const char *name);
};

struct transport_config {
	uint64_t self;		     /* this node's ID, or 0 for a worker */
	unsigned roles;		     /* of a worker; its certificate must name them */
	uint8_t disk_id[16];	     /* random ID of this node's data directory */
	bool joined;		     /* this node joined after the cluster was created */
	uint64_t bootstrap_nodes;    /* the original nodes, one bit per ID; 0 if unknown */
	uint64_t restore_id;	     /* see struct nodemeta */
	uint32_t shards;	     /* the cluster's shard count; 0 if unknown */
	struct peer_admission admit; /* optional */
	uint8_t cluster_id[16];
	const char *cluster_name;	  /* part of the certificates' names */
	const char *listen;		  /* host:port; port 0 selects a free one */
	const struct peer_address *peers; /* may include self; a worker's seeds, with ID 0 */
	unsigned n_peers;
	const char *ca, *cert, *key;	   /* PEM files; all NULL disables TLS */
	unsigned keepalive_ms, timeout_ms; /* 0 selects the default */
	/* A connection with this many bytes per second moves to the peer thread (peer_thread.h).
	 * With 0, that thread is not started. */
	uint64_t offload_rate;
};

struct peer_stats {
	bool up;
	bool rejected_locally; /* this node rejected the peer's disk */
	bool rejected_by_peer; /* the peer rejected this node's disk */
	uint32_t shards;       /* shard count in the peer's last hello, or 0 */
	uint64_t up_since_ms;  /* monotonic */
	uint64_t connects;     /* connections established */
	uint64_t bytes_out, messages_out;
	uint64_t writes;		     /* socket writes by the main loop */
	char address[64];		     /* of the established connection */
	char certificate[CERT_NAME_MAX + 1]; /* its name; empty without TLS */
	char last_error[160];		     /* reason for the last failure; empty while up */
	/* The last process that was refused because it has the ID of the connected one. */
	char duplicate_address[64];
	uint64_t duplicate_ms; /* monotonic; 0 if there was none during this connection */
};

/* Starts listening and dialing. `loop` is a uv_loop_t, and all calls must come from its thread.
 * `cfg` is copied. Returns 0, or an error that names the invalid file, address or value.
 * Callbacks run from the event loop, never from inside a call to this module. */
int transport_open(struct net **out, void *loop, const struct transport_config *cfg,
		   struct rand *rand, struct err *e);

/* Closes all connections. The only later callback is closed(), after everything has been freed. */
void transport_close(struct net *n, void (*closed)(void *arg), void *arg);

/* Reloads the certificates for future handshakes. On error the old ones stay in use. Does
 * nothing if TLS is disabled. */
int transport_reload(struct net *n, const struct tls_files *files, struct err *e);

/* Returns the Unix time at which this node's certificate expires, or 0 without TLS. */
int64_t transport_cert_expires(const struct net *n);

/* Adds a peer or changes its address. One from transport_config.peers stays in use as well, and an
 * established connection stays open. Returns 0, or an error if the ID or address is invalid or the
 * address requires TLS. */
int transport_set_peer(struct net *n, uint64_t id, const char *addr, struct err *e);

/* Removes a peer, if it exists. Its connection is closed, and new ones are rejected. */
void transport_remove_peer(struct net *n, uint64_t id);

/* Closes the connections of workers whose certificates have been revoked. */
void transport_close_revoked(struct net *n);

/* Returns the listening port. */
uint16_t transport_port(const struct net *n);

/* Returns how many peers reject this node's disk, and copies one of their reasons. */
unsigned transport_disk_rejections(const struct net *n, char reason[160]);

/* On a worker: copies the reason for which a node has refused it, or "" if none has. */
void transport_refusal(const struct net *n, char reason[160]);

/* Copies a peer's statistics. Returns 0 or ERR_NOT_FOUND. */
int transport_stats(const struct net *n, uint64_t peer, struct peer_stats *out);

#endif
