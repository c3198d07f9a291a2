/* Fixture for transport tests. Each node has its own event loop in the test process, and the nodes
 * connect over loopback sockets, with or without TLS. Log output is captured in log_text. */
#ifndef QUIPU_TESTS_UNIT_CONSENSUS_PEER_FIXTURE_H
#define QUIPU_TESTS_UNIT_CONSENSUS_PEER_FIXTURE_H

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "base/server/logf.h"
#include "consensus/transport/peer.h"
#include "tests/lib/certs.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include <cmocka.h>

#define WAIT_MS 10000

static char dir[256];
static char log_text[16384];

static inline void on_log(void *arg, const char *line)
{
	size_t n = strlen(log_text);

	(void)arg;
	snprintf(log_text + n, sizeof log_text - n, "%s\n", line);
}

/* ---- Nodes ---- */

struct node {
	uint64_t id;
	uv_loop_t loop;
	struct net *net;
	unsigned ups[NODE_ID_LIMIT], downs[NODE_ID_LIMIT];
	bool closed;
	/* Received messages. Those from send_counter() must carry consecutive numbers. */
	uint64_t messages, next, out_of_order, bytes;
	size_t last_len;
	uint64_t last_hash;
	bool echo;
};

static inline void on_up(void *arg, uint64_t peer)
{
	struct node *n = arg;

	assert_int_equal(n->ups[peer], n->downs[peer]);
	n->ups[peer]++;
	n->next = 0;
}

static inline void on_down(void *arg, uint64_t peer)
{
	struct node *n = arg;

	assert_int_equal(n->ups[peer], n->downs[peer] + 1);
	n->downs[peer]++;
}

static inline void on_message(void *arg, uint64_t peer, const uint8_t *p, size_t n)
{
	struct node *node = arg;

	assert_int_equal(node->ups[peer], node->downs[peer] + 1);
	node->messages++;
	node->bytes += n;
	node->last_len = n;
	if (n >= 8 && get_u64(p) != node->next++)
		node->out_of_order++;
	if (n > 4096)
		node->last_hash = xxh3(p, n);
	if (node->echo)
		assert_int_equal(node->net->ops->send(node->net, peer, p, n, NULL, 0), 0);
}

struct node_options {
	const char *cert; /* base name of the files in `dir`; NULL: no TLS */
	const char *ca;	  /* NULL: "ca" */
	const char *cluster;
	const char *listen;
	uint64_t peer;
	uint16_t peer_port;
	unsigned keepalive_ms, timeout_ms;
	uint64_t offload_rate;
	uint8_t cluster_byte;		  /* nonzero selects a different cluster ID */
	struct fake_admission *admission; /* NULL: admit every peer */
	uint64_t bootstrap_nodes;	  /* bit mask of node IDs */
};

/* A fake struct peer_admission that returns fixed results and records its calls. */
struct fake_admission {
	int result;		   /* returned for every peer */
	bool isolate_on_rejection; /* close all connections when a peer rejects this node */
	unsigned n_checks, n_rejections;
	uint8_t disk_id[16];
	bool joined;
};

static inline int fake_admit(void *arg, uint64_t id, const uint8_t disk_id[16], bool joined,
			     struct err *e)
{
	struct fake_admission *d = arg;

	d->n_checks++;
	if (disk_id)
		memcpy(d->disk_id, disk_id, 16);
	d->joined = joined;
	if (d->result)
		err_set(e, d->result, "node %u has an empty disk", (unsigned)id);
	return d->result;
}

static inline bool fake_on_rejected(void *arg, uint64_t id, const char *reason)
{
	struct fake_admission *d = arg;

	(void)id;
	assert_non_null(strstr(reason, "empty disk"));
	d->n_rejections++;
	return d->isolate_on_rejection;
}

static inline int node_try_open(struct node *n, uint64_t id, const struct node_options *s,
				struct err *e)
{
	static char ca[512], cert[512], key[512], addr[64];
	struct peer_address peer = { s->peer, addr };
	struct transport_config c = { .self = id,
				      .cluster_name = s->cluster ? s->cluster : "t",
				      .listen = s->listen ? s->listen : "127.0.0.1:0",
				      .peers = &peer,
				      .n_peers = 1,
				      .keepalive_ms = s->keepalive_ms,
				      .timeout_ms = s->timeout_ms,
				      .offload_rate = s->offload_rate,
				      .bootstrap_nodes = s->bootstrap_nodes,
				      .joined = s->cluster_byte == 0 && id == 3 };
	int rv;

	memset(n, 0, sizeof *n);
	n->id = id;
	assert_int_equal(uv_loop_init(&n->loop), 0);
	memset(c.cluster_id, 7 + s->cluster_byte, sizeof c.cluster_id);
	memset(c.disk_id, (int)(64 + id), sizeof c.disk_id);
	if (s->admission)
		c.admit = (struct peer_admission){ fake_admit, fake_on_rejected,
						   .arg = s->admission };
	snprintf(addr, sizeof addr, "127.0.0.1:%u", s->peer_port);
	if (s->cert) {
		snprintf(ca, sizeof ca, "%s/%s.crt", dir, s->ca ? s->ca : "ca");
		snprintf(cert, sizeof cert, "%s/%s.crt", dir, s->cert);
		snprintf(key, sizeof key, "%s/%s.key", dir, s->cert);
		c.ca = ca;
		c.cert = cert;
		c.key = key;
	}
	rv = transport_open(&n->net, &n->loop, &c, &rand_real, e);
	if (rv) {
		assert_null(n->net);
		assert_int_equal(uv_loop_close(&n->loop), 0);
		return rv;
	}
	n->net->on_up = on_up;
	n->net->on_down = on_down;
	n->net->on_message = on_message;
	n->net->arg = n;
	return 0;
}

static inline void node_open(struct node *n, uint64_t id, const struct node_options *s)
{
	struct err e = { 0 };

	if (node_try_open(n, id, s, &e))
		fail_msg("transport_open: %s", e.msg);
}

static inline void on_node_closed(void *arg)
{
	((struct node *)arg)->closed = true;
}

static inline void node_close(struct node *n)
{
	transport_close(n->net, on_node_closed, n);
	uv_run(&n->loop, UV_RUN_DEFAULT);
	assert_true(n->closed);
	assert_int_equal(uv_loop_close(&n->loop), 0);
}

static inline void poll_node(struct node *n)
{
	uv_run(&n->loop, UV_RUN_NOWAIT);
	n->net->ops->flush(n->net);
}

static inline void poll_both(struct node *a, struct node *b)
{
	poll_node(a);
	if (b)
		poll_node(b);
}

/* Polls both nodes until the condition holds. b may be NULL. */
#define WAIT(a, b, cond)                                                                   \
	do {                                                                               \
		uint64_t end_ = uv_hrtime() + WAIT_MS * 1000000ull;                        \
		while (!(cond)) {                                                          \
			poll_both(a, b);                                                   \
			if (uv_hrtime() > end_)                                            \
				fail_msg("timed out waiting for %s\n%s", #cond, log_text); \
		}                                                                          \
	} while (0)

static inline bool is_up(struct node *n, uint64_t peer)
{
	return n->net->ops->is_up(n->net, peer);
}

static const struct node_options n2_tls = { .cert = "n2", .peer = 1, .peer_port = 1 };

/* Connects nodes 1 and 2. Node 2 starts first, because node 1 needs its port. */
static inline void pair_open(struct node *a, struct node *b, bool tls)
{
	struct node_options s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };

	if (!tls)
		s1.cert = s2.cert = NULL;
	node_open(b, 2, &s2);
	s1.peer_port = transport_port(b->net);
	node_open(a, 1, &s1);
	WAIT(a, b, is_up(a, 2) && is_up(b, 1));
}

static inline void pair_close(struct node *a, struct node *b)
{
	node_close(a);
	node_close(b);
}

static inline int send_counter(struct node *n, uint64_t to, uint64_t v, size_t len)
{
	uint8_t msg[512] = { 0 };

	put_u64(msg, v);
	return n->net->ops->send(n->net, to, msg, len, NULL, 0);
}

/* ---- Certificates and log capture ---- */

static inline int setup_all(void **state)
{
	char path[3 * sizeof dir];
	FILE *f;

	(void)state;
	certs_dir(dir, sizeof dir);
	certs_ca(dir, "ca");
	certs_ca(dir, "xca");
	certs_leaf(dir, "ca", "n1", "node-1.t.quipu", NULL, 10);
	certs_leaf(dir, "ca", "n2", "node-2.t.quipu", NULL, 10);
	certs_leaf(dir, "ca", "n3", "node-3.t.quipu", NULL, 10);
	certs_leaf(dir, "ca", "later1", "node-1.t.quipu", NULL, 20);
	certs_leaf_for(dir, "ca", "server1", "node-1.t.quipu", "serverAuth");
	certs_leaf(dir, "ca", "o1", "node-1.o.quipu", NULL, 10);
	certs_leaf(dir, "ca", "old1", "node-1.t.quipu", NULL, -1);
	certs_leaf(dir, "ca", "nosan", "node-1.t.quipu", "", 10);
	certs_leaf(dir, "xca", "x1", "node-1.t.quipu", NULL, 10);
	/* A certificate whose key file does not match. */
	certs_leaf(dir, "ca", "mixed", "node-1.t.quipu", NULL, 10);
	snprintf(path, sizeof path, "cp %s/n2.key %s/mixed.key", dir, dir);
	if (system(path) != 0)
		return -1;
	certs_leaf(dir, "ca", "broken", "node-1.t.quipu", NULL, 10);
	snprintf(path, sizeof path, "%s/broken.crt", dir);
	f = fopen(path, "w");
	fputs("-----BEGIN CERTIFICATE-----\nnothing\n", f);
	fclose(f);
	return 0;
}

static inline int teardown_all(void **state)
{
	(void)state;
	certs_remove(dir);
	return 0;
}

static inline int setup_one(void **state)
{
	(void)state;
	log_text[0] = 0;
	log_set_sink(on_log, NULL);
	return 0;
}

#endif
