/* One peer connection on libuv: the handshake, reading, writing and closing. peer.c lists its
 * states. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/transport/peer_uv.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define KEEP_PLAIN (1u << 20) /* an empty read buffer larger than this is freed */
#define RATE_PERIOD_MS 200    /* over which the traffic of a connection is measured */

/* ---- Closing ----------------------------------------------------------------------------- */

void peer_conn_release(struct peer_conn *c)
{
	struct peer_transport *t = c->net;

	if (c->tcp_open || c->resolving)
		return;
	list_remove(&c->link);
	tls_free(c->tls);
	buf_release(&c->plain);
	buf_release(&c->out);
	buf_release(&c->inflight);
	free(c);
	transport_unref(t);
}

static void on_conn_closed(uv_handle_t *h)
{
	struct peer_conn *c = h->data;

	c->tcp_open = false;
	peer_conn_release(c);
}

static void redial_later(struct peer_transport *t, struct transport_peer *p, uint64_t max_ms)
{
	uint64_t half;

	p->retry_ms = p->retry_ms ? 2 * p->retry_ms : PEER_RETRY_MIN_MS;
	if (p->retry_ms > max_ms)
		p->retry_ms = max_ms;
	half = p->retry_ms / 2;
	p->dial_at_ms = uv_now(t->loop) + half + rand_below(t->rand, half + 1);
}

/* Discards the input that the peer thread has read, because c->plain may be in use by deliver().
 * Messages that were flushed just before a shutdown still get their chance to be written. */
static void close_offload(struct peer_conn *c)
{
	struct buf discarded = BUF_INIT;
	struct err e;
	int rv = peer_offload_stop(c->offload, &discarded, &c->out, &e);

	c->offload = NULL;
	buf_release(&discarded);
	if (!rv && c->net->closing)
		peer_conn_flush(c);
}

void peer_conn_close(struct peer_conn *c)
{
	struct peer_transport *t = c->net;
	struct transport_peer *p = c->peer;
	enum state old_state = c->state;

	if (old_state == CLOSED)
		return;
	if (c->offload)
		close_offload(c);
	c->state = CLOSED;
	AN(p || (!c->dialed && old_state != UP));
	if (!c->dialed && old_state < UP)
		t->n_accepting--;
	if (p && !t->closing && !p->dropped) {
		AN(!c->dialed || p->dial == c);
		/* A connection that stayed up for a second resets the backoff. */
		if (old_state == UP && uv_now(t->loop) - p->stats.up_since_ms > 1000)
			p->retry_ms = 0;
		if (old_state == UP && t->self)
			p->restarting_until_ms = uv_now(t->loop) + PEER_RESTART_MS;
		if (old_state == CONNECT && uv_now(t->loop) < p->restarting_until_ms)
			redial_later(t, p, PEER_RESTART_RETRY_MAX_MS);
		else
			redial_later(t, p, PEER_RETRY_MAX_MS);
	}
	if (c->dialed)
		p->dial = NULL;
	if (c->resolving)
		uv_cancel((uv_req_t *)&c->gai);
	if (old_state == UP) {
		p->conn = NULL;
		p->stats.up = false;
		p->dropped |= p->id >= NODE_ID_LIMIT; /* a worker's ID ends with its connection */
		peer_queue_clear(&p->queue);
	}
	uv_close((uv_handle_t *)&c->tcp, on_conn_closed);
	if (old_state == UP && !t->closing && t->net.on_down)
		t->net.on_down(t->net.arg, p->id);
	if (p && p->dropped)
		transport_reap_peer(p);
}

static void log_failure(const struct peer_conn *c, const struct transport_peer *p,
			const struct err *e, bool repeated)
{
	if (p->id >= NODE_ID_LIMIT)
		log_event(LOG_INFO, "worker_disconnected", "peer=%" PRIu64 " addr=%s reason=%s",
			  p->id, c->from, log_quote(e->msg));
	else if (c->disk == REJECTED_LOCALLY)
		log_event(repeated ? LOG_DEBUG : LOG_WARN, "peer_disk_rejected",
			  "peer=%" PRIu64 " addr=%s reason=%s", p->id, c->from, log_quote(e->msg));
	else if (c->disk == REJECTED_BY_PEER)
		log_event(repeated ? LOG_DEBUG : LOG_ERROR, "disk_rejected",
			  "peer=%" PRIu64 " addr=%s reason=%s", p->id, c->from, log_quote(e->msg));
	else
		log_event(repeated ? LOG_DEBUG : LOG_WARN,
			  c->state == UP ? "peer_disconnected" : "peer_connect_failed",
			  "peer=%" PRIu64 " addr=%s err=%s reason=%s", p->id, c->from,
			  err_name(e->code), log_quote(e->msg));
}

/* A repeated failure at one address of a peer is logged at debug level. Failures of unidentified
 * connections are logged at most once per second. */
void peer_conn_fail(struct peer_conn *c, const struct err *e)
{
	struct peer_transport *t = c->net;
	struct transport_peer *p = c->peer ? c->peer : c->from_peer;
	uint64_t now = uv_now(t->loop);

	if (c->state == CLOSED || t->closing)
		return;
	if (!c->peer)
		metric_add(M_PEER_REJECTED, 1);
	if (!p) {
		t->rejections++;
		if (t->rejections == 1 || now - t->rejection_log_ms >= 1000) {
			log_event(LOG_WARN, "peer_rejected",
				  "from=%s rejected=%" PRIu64 " err=%s reason=%s", c->from,
				  t->rejections, err_name(e->code), log_quote(e->msg));
			t->rejection_log_ms = now;
		}
	} else {
		uint64_t *last = c->dialed ? &p->targets[c->target].last_error : &p->last_error;
		uint64_t error = xxh3(e->msg, strlen(e->msg));

		log_failure(c, p, e, c->state < UP && *last == error);
		*last = error;
		/* A failure before the hello does not show that the peer now accepts the disk. */
		if (c->disk == REJECTED_BY_PEER || c->state >= HELLO)
			p->stats.rejected_by_peer = c->disk == REJECTED_BY_PEER;
		if (!p->stats.rejected_by_peer || c->disk == REJECTED_BY_PEER)
			snprintf(p->stats.last_error, sizeof p->stats.last_error, "%.159s", e->msg);
	}
	peer_conn_close(c);
}

void peer_conn_fail_later(struct peer_conn *c, const struct err *e)
{
	if (c->broken || c->state == CLOSED)
		return;
	c->broken = true;
	c->error = *e;
	uv_async_send(&c->net->async);
}

/* ---- Writing ----------------------------------------------------------------------------- */

static int fill_output(struct peer_conn *c, struct err *e)
{
	peer_queue_next_batch(&c->peer->queue);
	return peer_queue_encrypt(&c->peer->queue, c->tls, c->net->record_buffer, &c->out, e);
}

static void on_written(uv_write_t *req, int status)
{
	struct peer_conn *c = req->data;

	c->writing = false;
	if (c->state == CLOSED)
		return;
	if (status < 0) {
		struct err e;

		err_set(&e, ERR_CLOSED, "cannot write to the peer: %s", uv_strerror(status));
		peer_conn_fail(c, &e);
		return;
	}
	buf_clear(&c->inflight);
	c->inflight_at = 0;
	peer_conn_flush(c);
}

/* Passes the unwritten bytes to libuv, and swaps buffers so that `out` can be refilled. */
static void conn_write_rest(struct peer_conn *c)
{
	struct buf taken = c->inflight;
	uv_buf_t b;
	int rv;

	c->inflight = c->out;
	c->inflight_at = c->out_at;
	buf_clear(&taken);
	c->out = taken;
	c->out_at = 0;
	b = uv_buf_init((char *)c->inflight.data + c->inflight_at,
			(unsigned)(c->inflight.len - c->inflight_at));
	c->wreq.data = c;
	rv = uv_write(&c->wreq, (uv_stream_t *)&c->tcp, &b, 1, on_written);
	if (rv < 0) {
		struct err e;

		err_set(&e, ERR_CLOSED, "cannot write to the peer: %s", uv_strerror(rv));
		peer_conn_fail_later(c, &e);
		return;
	}
	c->writing = true;
}

void peer_conn_flush(struct peer_conn *c)
{
	struct err e = { 0 };
	uv_buf_t b;
	int n;

	if (c->offload) {
		c->tx_ms = uv_now(c->net->loop);
		peer_offload_flush(c->offload);
		return;
	}
	while (!c->writing && !c->broken && c->state != CLOSED) {
		if (c->state == UP && fill_output(c, &e)) {
			peer_conn_fail_later(c, &e);
			return;
		}
		if (c->out.len == c->out_at)
			break;
		b = uv_buf_init((char *)c->out.data + c->out_at,
				(unsigned)(c->out.len - c->out_at));
		n = uv_try_write((uv_stream_t *)&c->tcp, &b, 1);
		if (n < 0 && n != UV_EAGAIN) {
			err_set(&e, ERR_CLOSED, "cannot write to the peer: %s", uv_strerror(n));
			peer_conn_fail_later(c, &e);
			return;
		}
		c->tx_ms = uv_now(c->net->loop);
		metric_add(M_PEER_WRITES, 1);
		if (c->peer)
			c->peer->stats.writes++;
		if (n > 0)
			c->out_at += (size_t)n;
		if (c->out_at < c->out.len) {
			conn_write_rest(c);
			return;
		}
		buf_clear(&c->out);
		c->out_at = 0;
	}
	if (!c->writing && c->out.len == 0 && c->out.cap > 2 * PEER_BURST_BYTES)
		buf_release(&c->out);
	if (!c->writing && c->inflight.cap > 2 * PEER_BURST_BYTES)
		buf_release(&c->inflight);
}

/* ---- Handshake --------------------------------------------------------------------------- */

static int check_name(const struct peer_conn *c, uint64_t id, struct err *e)
{
	char expected[TLS_NAME_MAX];

	if (!c->tls)
		return 0;
	transport_node_name(c->net, id, expected);
	if (strcmp(c->name, expected) != 0)
		return err_set(e, ERR_TLS, "the peer's certificate is for %s, not for %s", c->name,
			       expected);
	return 0;
}

/* Handshake frames bypass the send queue. */
static int put_frame(struct peer_conn *c, const struct buf *frame, struct err *e)
{
	if (c->tls)
		return tls_write(c->tls, frame->data, frame->len, &c->out, e);
	buf_put(&c->out, frame->data, frame->len);
	return 0;
}

static int send_hello(struct peer_conn *c, uint64_t to, struct err *e)
{
	struct peer_transport *t = c->net;
	struct peer_hello h = { .version = PEER_VERSION,
				.from = t->self,
				.to = to,
				.boot = t->boot,
				.joined = t->joined,
				.worker = !t->self,
				.bootstrap_nodes = t->bootstrap_nodes,
				.shards = t->shards,
				.restore_id = t->restore_id };
	struct buf frame = BUF_INIT;
	int rv;

	memcpy(h.cluster_id, t->cluster_id, sizeof h.cluster_id);
	memcpy(h.disk_id, t->disk_id, sizeof h.disk_id);
	peer_hello_put(&frame, &h);
	rv = put_frame(c, &frame, e);
	buf_release(&frame);
	return rv;
}

static int send_welcome(struct peer_conn *c, struct err *e)
{
	struct buf frame = BUF_INIT;
	int rv;

	peer_welcome_put(&frame);
	rv = put_frame(c, &frame, e);
	buf_release(&frame);
	return rv;
}

/* Sends a rejection on a best-effort basis, before the connection is closed. */
static void send_rejection(struct peer_conn *c, const struct err *reason)
{
	struct buf frame = BUF_INIT;
	struct err ignored;

	peer_rejection_put(&frame, c->disk == REJECTED_LOCALLY, reason->msg);
	if (put_frame(c, &frame, &ignored) == 0)
		peer_conn_flush(c);
	buf_release(&frame);
}

static void conn_up(struct peer_conn *c, struct transport_peer *p, uint64_t boot)
{
	struct peer_transport *t = c->net;

	if (p->conn) {
		/* The peer redialed, so its old connection is dead even if no error has arrived
		 * yet. */
		struct err e;

		err_set(&e, ERR_CLOSED, "the peer reconnected%s",
			p->boot == boot ? "" : " after a restart");
		peer_conn_fail(p->conn, &e);
		if (c->state == CLOSED || t->closing)
			return;
	}
	if (p->dial && p->dial != c)
		peer_conn_close(p->dial);
	if (c->dialed)
		p->next_target = c->target;
	else
		t->n_accepting--;
	c->peer = p;
	c->from_peer = NULL;
	c->state = UP;
	c->deadline_ms = UINT64_MAX;
	p->conn = c;
	p->boot = boot;
	p->last_error = 0;
	for (unsigned i = 0; i < ADDRESS_SOURCES; i++)
		p->targets[i].last_error = p->targets[i].attempts = 0;
	p->stats.up = true;
	p->stats.rejected_locally = p->stats.rejected_by_peer = false;
	p->stats.up_since_ms = uv_now(t->loop);
	p->stats.connects++;
	p->stats.duplicate_ms = 0;
	p->stats.last_error[0] = 0;
	t->rejections = 0;
	memcpy(p->stats.address, c->from, sizeof p->stats.address);
	snprintf(p->stats.certificate, sizeof p->stats.certificate, "%.*s", CERT_NAME_MAX, c->name);
	metric_add(M_PEER_CONNECTS, 1);
	if (p->id >= NODE_ID_LIMIT)
		log_event(LOG_INFO, "worker_connected", "peer=%" PRIu64 " addr=%s certificate=%s",
			  p->id, c->from, log_quote(c->name));
	else
		log_event(LOG_INFO, "peer_connected", "peer=%" PRIu64 " addr=%s tls=%s", p->id,
			  c->from, c->tls ? "yes" : "no");
	if (t->net.on_up)
		t->net.on_up(t->net.arg, p->id);
}

static int check_cluster(const struct peer_transport *t, const struct peer_hello *h, struct err *e)
{
	if (!memcmp(h->cluster_id, t->cluster_id, sizeof h->cluster_id))
		return 0;
	if (h->worker)
		return err_set(e, ERR_PERM, "the worker belongs to another cluster than %s",
			       t->cluster);
	return err_set(e, ERR_PERM, "node %" PRIu64 " belongs to another cluster than %s", h->from,
		       t->cluster);
}

static int check_hello(struct peer_conn *c, const struct peer_hello *h,
		       struct transport_peer **peer, struct err *e)
{
	struct peer_transport *t = c->net;
	struct transport_peer *p = h->from < NODE_ID_LIMIT ? transport_find_peer(t, h->from) : NULL;

	if (h->to != t->self)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64 " expected node %" PRIu64
			       " but reached node %" PRIu64,
			       h->from, h->to, t->self);
	if (!p)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64 " is not one of the peers of node %" PRIu64, h->from,
			       t->self);
	if (c->dialed && p != c->peer)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64 " responded at the address of node %" PRIu64,
			       h->from, c->peer->id);
	if (h->bootstrap_nodes && t->bootstrap_nodes && h->bootstrap_nodes != t->bootstrap_nodes)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64 " has bootstrap node mask %" PRIx64
			       ", but this node has %" PRIx64
			       "; the [peers] settings differed when the nodes first started",
			       h->from, h->bootstrap_nodes, t->bootstrap_nodes);
	/* Their replicas would differ at the same Raft index. */
	if (h->restore_id && t->restore_id && h->restore_id != t->restore_id)
		return err_set(e, ERR_PERM,
			       "nodes %" PRIu64 " and %" PRIu64
			       " were restored from different restore points, or with different "
			       "restrictions or epochs",
			       h->from, t->self);
	*peer = p;
	return check_name(c, h->from, e);
}

/* A node that has restarted must wait until its previous connection has closed or timed out. If
 * that does not happen, two processes have the same ID, and the first keeps its place. */
static int check_duplicate(struct peer_conn *c, const struct peer_hello *h,
			   struct transport_peer *p, struct err *e)
{
	if (!p->conn || p->boot == h->boot)
		return 0;
	memcpy(p->stats.duplicate_address, c->from, sizeof p->stats.duplicate_address);
	p->stats.duplicate_ms = uv_now(c->net->loop);
	return err_set(e, ERR_PERM, "another process is connected as node %" PRIu64 ", from %s",
		       p->id, p->stats.address);
}

/* Checks the peer's disk. This check runs last, because it records the disk permanently. */
static int admit(struct peer_conn *c, const struct peer_hello *h, struct transport_peer *p,
		 struct err *e)
{
	const struct peer_admission *a = &c->net->admit;
	int rv;

	if (!c->dialed)
		c->from_peer = p;
	p->stats.shards = h->shards;
	if (!a->admit)
		return 0;
	rv = a->admit(a->arg, p->id, h->disk_id, h->joined, e);
	p->stats.rejected_locally = rv == ERR_PERM;
	if (rv == ERR_PERM) {
		c->disk = REJECTED_LOCALLY;
		metric_add(M_PEER_DISKS_REJECTED, 1);
	}
	return rv;
}

/* Handles a rejection by the peer. A rejected disk may require closing all connections. */
static void on_rejection(struct peer_conn *c, const struct peer_hello *h, struct err *e)
{
	struct peer_transport *t = c->net;
	struct transport_peer *p = c->peer ? c->peer : c->from_peer;
	uint64_t id = p->id; /* closing the connection may free the peer */
	struct err reason = *e;

	if (!t->self)
		snprintf(t->refusal, sizeof t->refusal, "%.159s", e->msg);
	if (h->disk_rejected)
		c->disk = REJECTED_BY_PEER;
	peer_conn_fail(c, e);
	if (!h->disk_rejected || !t->admit.on_rejected ||
	    !t->admit.on_rejected(t->admit.arg, id, reason.msg))
		return;
	err_set(&reason, ERR_PERM, "this node's disk was rejected by node %" PRIu64, id);
	LIST_FOREACH(it, &t->conns) {
		struct peer_conn *other = container_of(it, struct peer_conn, link);

		if (other->state == UP)
			peer_conn_fail(other, &reason);
	}
}

/* On a node: completes the handshake of a worker, under a free peer ID. */
static int accept_worker(struct peer_conn *c, const struct peer_hello *h, struct err *e)
{
	struct peer_transport *t = c->net;
	uint64_t id = NODE_ID_LIMIT;
	unsigned roles = WORKER_ROLES;

	if (c->tls && transport_check_worker_name(t, c->name, &roles, e))
		return e->code;
	if (h->to && h->to != t->self)
		return err_set(e, ERR_PERM,
			       "the worker expected node %" PRIu64 " but reached node %" PRIu64,
			       h->to, t->self);
	while (id < PEER_ID_LIMIT && t->peers[id].id)
		id++;
	if (id == PEER_ID_LIMIT)
		return err_set(e, ERR_FULL, "node %" PRIu64 " already serves %d workers", t->self,
			       WORKERS_MAX);
	if (send_hello(c, 0, e))
		return e->code;
	t->peers[id].id = id;
	t->net.worker_roles[id - NODE_ID_LIMIT] = (uint8_t)roles;
	conn_up(c, &t->peers[id], h->boot);
	return 0;
}

/* On a worker: completes the handshake with a node. A connection to a seed becomes the connection
 * to the node that responded, and replaces any other attempt to reach that node. */
static int accept_node(struct peer_conn *c, const struct peer_hello *h, struct err *e)
{
	struct transport_peer *seed = c->peer->id ? NULL : c->peer, *p;

	if (!h->from || h->from >= NODE_ID_LIMIT ||
	    (!seed && transport_find_peer(c->net, h->from) != c->peer))
		return err_set(e, ERR_PERM, "an unexpected node (%" PRIu64 ") responded", h->from);
	if (check_name(c, h->from, e))
		return e->code;
	c->net->refusal[0] = 0;
	p = &c->net->peers[h->from];
	if (seed && p->conn) {
		peer_conn_close(c);
		return 0;
	}
	if (seed) {
		if (p->dial)
			peer_conn_close(p->dial);
		redial_later(c->net, seed, PEER_RETRY_MAX_MS);
		seed->dial = NULL;
		seed->retry_ms = 0;
		seed->targets[ADDRESS_CONFIGURED].last_error = 0;
		p->id = h->from;
		p->dropped = false;
		p->dial = c;
	}
	conn_up(c, p, h->boot);
	return 0;
}

/* Handles a hello if either end of the connection is a worker. */
static void on_worker_hello(struct peer_conn *c, const struct peer_hello *h)
{
	struct err e = { 0 };

	if (!(c->dialed ? accept_node(c, h, &e) : accept_worker(c, h, &e)))
		return;
	if (!c->dialed)
		send_rejection(c, &e);
	peer_conn_fail(c, &e);
}

/* Of two handshakes that cross, the node with the lower ID continues only one, so that both nodes
 * keep the same connection. Returns false if the accepted connection from `p` must be closed. */
static bool yield_to_dialer(struct peer_transport *t, struct transport_peer *p)
{
	if (p->id < t->self)
		return true;
	if (p->conn || (p->dial && p->dial->state == HELLO))
		return false;
	if (p->dial)
		peer_conn_close(p->dial);
	p->dial_at_ms = uv_now(t->loop) + PEER_CONNECT_MS;
	return true;
}

static void on_hello(struct peer_conn *c, const uint8_t *msg, size_t n)
{
	struct peer_hello h;
	struct transport_peer *p = NULL;
	struct err e = { 0 };
	int rv = peer_hello_get(&h, msg, n, &e);

	if (rv == ERR_PERM && c->dialed) {
		on_rejection(c, &h, &e);
		return;
	}
	if (!rv)
		rv = check_cluster(c->net, &h, &e);
	if (!rv && (!c->net->self || (h.worker && !c->dialed))) {
		on_worker_hello(c, &h);
		return;
	}
	if (!rv)
		rv = check_hello(c, &h, &p, &e);
	if (!rv)
		rv = check_duplicate(c, &h, p, &e);
	if (!rv)
		rv = admit(c, &h, p, &e);
	if (!rv && !c->dialed && !yield_to_dialer(c->net, p)) {
		peer_conn_close(c);
		return;
	}
	/* This node must reject all peers. Still send its hello first, to learn whether the
	 * dialer accepts its disk. */
	if (rv == ERR_FAULTY && !c->dialed) {
		c->error = e;
		rv = 0;
	}
	if (rv)
		send_rejection(c, &e);
	c->boot = h.boot;
	if (!rv && !c->dialed)
		rv = send_hello(c, h.from, &e);
	else if (!rv)
		rv = send_welcome(c, &e);
	if (rv)
		peer_conn_fail(c, &e);
	else if (c->dialed) {
		AN(p); /* set by check_hello() */
		conn_up(c, p, h.boot);
	} else
		c->state = AWAIT_WELCOME;
}

/* Handles the dialer's response to this node's hello. */
static void on_welcome(struct peer_conn *c, const uint8_t *msg, size_t n)
{
	struct peer_hello h;
	struct err e = { 0 };

	if (!peer_is_welcome(msg, n)) {
		if (peer_hello_get(&h, msg, n, &e) == ERR_PERM) {
			on_rejection(c, &h, &e);
			return;
		}
		err_set(&e, ERR_PROTOCOL,
			"peer handshake failed: expected a welcome or a rejection");
	} else if (!transport_find_peer(c->net, c->from_peer->id)) {
		err_set(&e, ERR_PERM, "the node was removed from the peer list");
	} else if (c->error.code) {
		e = c->error; /* too late to send a rejection, so just close */
	} else {
		conn_up(c, c->from_peer, c->boot);
		return;
	}
	peer_conn_fail(c, &e);
}

/* ---- Reading ----------------------------------------------------------------------------- */

static void on_alloc(uv_handle_t *h, size_t hint, uv_buf_t *b)
{
	struct peer_conn *c = h->data;

	(void)hint;
	if (c->tls)
		*b = uv_buf_init((char *)c->net->read_buffer, PEER_READ_BYTES);
	else
		*b = uv_buf_init((char *)buf_reserve(&c->plain, PEER_READ_BYTES), PEER_READ_BYTES);
}

/* Delivers the complete frames in c->plain. A callback may close any connection. */
static void deliver(struct peer_conn *c)
{
	struct peer_transport *t = c->net;
	size_t at = 0, len, used;
	const uint8_t *msg;
	struct err e;
	int rv;

	while (c->state == HELLO || c->state == AWAIT_WELCOME || c->state == UP) {
		size_t max = c->state == UP ? NET_MESSAGE_MAX : PEER_HELLO_MAX;

		rv = peer_frame_next(c->plain.data + at, c->plain.len - at, max, &msg, &len, &used);
		if (rv == ERR_AGAIN)
			break;
		if (rv) {
			err_set(&e, rv, "the peer sent a frame of %u bytes; the limit is %zu",
				get_u32(c->plain.data + at), max);
			peer_conn_fail(c, &e);
			return;
		}
		at += used;
		if (c->state == HELLO) {
			on_hello(c, msg, len);
		} else if (c->state == AWAIT_WELCOME) {
			on_welcome(c, msg, len);
		} else if (len) {
			metric_add(M_PEER_IN_MESSAGES, 1);
			metric_add(M_PEER_IN_BYTES, len);
			c->period_bytes += len;
			if (t->net.on_message)
				t->net.on_message(t->net.arg, c->peer->id, msg, len);
		}
	}
	if (c->state == CLOSED)
		return;
	buf_consume(&c->plain, at);
	if (c->plain.len == 0 && c->plain.cap > KEEP_PLAIN)
		buf_release(&c->plain);
}

static void on_tls_established(struct peer_conn *c)
{
	struct err e;
	int rv = tls_peer_name(c->tls, c->name, &e);

	if (!rv && c->dialed && c->peer->id) /* a seed may be any node */
		rv = check_name(c, c->peer->id, &e);
	if (!rv && c->dialed)
		rv = send_hello(c, c->peer->id, &e);
	if (rv)
		peer_conn_fail(c, &e);
	else
		c->state = HELLO;
}

static void on_read(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct peer_conn *c = s->data;
	struct err e = { 0 };
	int rv = 0;

	if (c->state == CLOSED || n == 0)
		return;
	if (n < 0) {
		if (n == UV_EOF)
			err_set(&e, ERR_CLOSED, "closed by the peer");
		else
			err_set(&e, ERR_CLOSED, "cannot read from the peer: %s",
				uv_strerror((int)n));
		peer_conn_fail(c, &e);
		return;
	}
	c->rx_ms = uv_now(c->net->loop);
	if (c->tls)
		rv = tls_feed(c->tls, b->base, (size_t)n, &c->plain, &c->out, &e);
	else
		c->plain.len += (size_t)n;
	if (!rv && c->state == TLS_HANDSHAKE && tls_is_established(c->tls))
		on_tls_established(c);
	/* Frames that were decrypted before an error are still valid. */
	deliver(c);
	if (c->state == CLOSED)
		return;
	/* Send TLS and handshake responses. Messages wait for the end of the loop iteration, so
	 * that they share one write. */
	if (c->out.len)
		peer_conn_flush(c);
	if (rv)
		peer_conn_fail(c, &e);
}

static int start_reading(struct peer_conn *c, struct err *e)
{
	int rv = uv_read_start((uv_stream_t *)&c->tcp, on_alloc, on_read);

	return rv < 0 ? err_set(e, ERR_IO, "cannot read from the peer: %s", uv_strerror(rv)) : 0;
}

/* ---- Offloading to the peer thread ------------------------------------------------------- */

/* Delivers the bytes that the peer thread has added to the first `known` of c->plain, and then
 * handles its status. */
static void deliver_offloaded(struct peer_conn *c, size_t known, int status, const struct err *e)
{
	if (c->plain.len > known) {
		c->rx_ms = uv_now(c->net->loop);
		deliver(c);
	}
	if (status)
		peer_conn_fail(c, e);
}

void peer_conn_receive(struct peer_conn *c)
{
	size_t known = c->plain.len;
	struct err e;

	deliver_offloaded(c, known, peer_offload_receive(c->offload, &c->plain, &e), &e);
}

static void move_to_thread(struct peer_conn *c)
{
	uv_os_fd_t fd;

	AZ(c->out.len);
	AZ(uv_fileno((uv_handle_t *)&c->tcp, &fd));
	uv_read_stop((uv_stream_t *)&c->tcp);
	c->offload = peer_offload_start(c->net->thread, fd, c->tls, &c->peer->queue);
}

static void move_to_main_loop(struct peer_conn *c)
{
	size_t known = c->plain.len;
	struct err e;
	int rv = peer_offload_stop(c->offload, &c->plain, &c->out, &e);

	c->offload = NULL;
	if (!rv)
		rv = start_reading(c, &e);
	if (!rv)
		peer_conn_flush(c);
	deliver_offloaded(c, known, rv, &e);
}

/* A connection returns at half of the rate, so that steady traffic does not move it repeatedly. */
void peer_conn_choose_thread(struct peer_conn *c)
{
	uint64_t elapsed_ms = uv_now(c->net->loop) - c->period_start_ms, rate;

	if (elapsed_ms < RATE_PERIOD_MS || c->writing || c->broken)
		return;
	rate = c->period_bytes * 1000 / elapsed_ms;
	c->period_bytes = 0;
	c->period_start_ms += elapsed_ms;
	if (!c->offload && rate >= c->net->offload_rate)
		move_to_thread(c);
	else if (c->offload && rate < c->net->offload_rate / 2)
		move_to_main_loop(c);
}

/* ---- Opening ----------------------------------------------------------------------------- */

struct peer_conn *peer_conn_new(struct peer_transport *t, bool dialed)
{
	struct peer_conn *c = xcalloc(1, sizeof *c);

	c->net = t;
	c->dialed = dialed;
	list_append(&t->conns, &c->link);
	AZ(uv_tcp_init(t->loop, &c->tcp));
	c->tcp.data = c;
	c->tcp_open = true;
	t->open++;
	c->deadline_ms = uv_now(t->loop) + PEER_HANDSHAKE_MS;
	c->rx_ms = c->tx_ms = c->period_start_ms = uv_now(t->loop);
	return c;
}

void peer_conn_start(struct peer_conn *c)
{
	struct peer_transport *t = c->net;
	struct err e = { 0 };
	int rv = 0;

	uv_tcp_nodelay(&c->tcp, 1);
	if (t->client) {
		c->state = TLS_HANDSHAKE;
		rv = tls_new(&c->tls, c->dialed ? t->client : t->server, NULL, &e);
		if (!rv && c->dialed)
			rv = tls_start(c->tls, &c->out, &e);
	} else {
		c->state = HELLO;
		if (c->dialed)
			rv = send_hello(c, c->peer->id, &e);
	}
	if (!rv)
		rv = start_reading(c, &e);
	if (rv) {
		peer_conn_fail(c, &e);
		return;
	}
	peer_conn_flush(c);
}
