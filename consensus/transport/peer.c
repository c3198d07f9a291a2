/* Manages the set of peer connections: listening, dialing, timeouts and configuration.
 * peer_uv.c implements a single connection, which moves through these states:
 *
 *   dialed:    RESOLVE -> CONNECT -> TLS_HANDSHAKE -> HELLO -> UP
 *   accepted:  TLS_HANDSHAKE -> HELLO -> AWAIT_WELCOME -> UP
 *
 * A failure in any state leads to CLOSED, and the timer redials. A failure during send() or
 * flush() is only recorded, and the event loop closes the connection later, so that these calls
 * never run a callback.
 *
 * The timer also moves busy connections to the peer thread (peer_thread.h), and quiet ones back. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cluster/cert_name.h"
#include "base/ipaddr.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/transport/peer.h"
#include "consensus/transport/peer_uv.h"

#include <errno.h>
#include <inttypes.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define BACKLOG 256
#define TICK_MAX_MS 50

static const struct net_ops transport_ops;

static struct peer_transport *transport_of(const struct net *n)
{
	AN(n->ops == &transport_ops);
	return (struct peer_transport *)(void *)n;
}

struct transport_peer *transport_find_peer(struct peer_transport *t, uint64_t id)
{
	struct transport_peer *p = id < PEER_ID_LIMIT ? &t->peers[id] : NULL;

	return p && p->id && !p->dropped ? p : NULL;
}

void transport_reap_peer(struct transport_peer *p)
{
	if (!p->dropped || p->conn || p->dial)
		return;
	peer_queue_release(&p->queue);
	memset(p, 0, sizeof *p);
}

static void net_release(struct peer_transport *t)
{
	unsigned i;

	for (i = 0; i < PEER_ID_LIMIT; i++)
		peer_queue_release(&t->peers[i].queue);
	tls_ctx_free(t->server);
	tls_ctx_free(t->client);
	free(t->read_buffer);
	free(t->record_buffer);
	free(t);
}

void transport_unref(struct peer_transport *t)
{
	AN(t->open);
	if (--t->open == 0) {
		void (*closed)(void *arg) = t->closed;
		void *arg = t->closed_arg;

		AN(t->closing);
		net_release(t);
		if (closed)
			closed(arg);
	}
}

void transport_node_name(const struct peer_transport *t, uint64_t id, char out[TLS_NAME_MAX])
{
	snprintf(out, TLS_NAME_MAX, "node-%" PRIu64 ".%s.quipu", id, t->cluster);
}

int transport_check_worker_name(const struct peer_transport *t, const char *name, unsigned *roles,
				struct err *e)
{
	struct cert_name parsed;

	if (!cert_name_parse(&parsed, name) || parsed.kind != CERT_WORKER ||
	    strcmp(parsed.cluster, t->cluster) != 0)
		return err_set(
			e, ERR_TLS,
			"the certificate is for %s, but a worker needs worker-NAME.ROLES.%s.quipu",
			name, t->cluster);
	if (t->admit.is_revoked && t->admit.is_revoked(t->admit.arg, name))
		return err_set(e, ERR_TLS, "the certificate %s is revoked", name);
	*roles = parsed.roles;
	return 0;
}

void transport_close_revoked(struct net *n)
{
	struct peer_transport *t = transport_of(n);

	for (unsigned id = NODE_ID_LIMIT; id < PEER_ID_LIMIT; id++) {
		struct peer_conn *c = t->peers[id].conn;
		unsigned roles;
		struct err e;

		if (c && c->tls && transport_check_worker_name(t, c->name, &roles, &e))
			peer_conn_fail_later(c, &e);
	}
}

/* ---- Dialing and accepting --------------------------------------------------------------- */

static void addr_text(const struct sockaddr *sa, char *out, size_t n)
{
	char host[48] = "?";
	unsigned port = 0;

	if (sa->sa_family == AF_INET) {
		const struct sockaddr_in *s = (const void *)sa;

		uv_ip4_name(s, host, sizeof host);
		port = ntohs(s->sin_port);
		snprintf(out, n, "%s:%u", host, port);
	} else if (sa->sa_family == AF_INET6) {
		const struct sockaddr_in6 *s = (const void *)sa;

		uv_ip6_name(s, host, sizeof host);
		port = ntohs(s->sin6_port);
		snprintf(out, n, "[%s]:%u", host, port);
	}
}

/* Closes the oldest incoming handshake of the address that has the most. Refusing the newest one
 * would let idle connections, which need no certificate, keep every peer out. */
static void evict_handshake(struct peer_transport *t)
{
	struct peer_conn *pending[PEER_ACCEPTING_MAX + 1], *victim = NULL;
	unsigned n = 0, most = 0;
	struct err e;

	LIST_FOREACH(it, &t->conns) {
		struct peer_conn *c = container_of(it, struct peer_conn, link);

		if (!c->dialed && c->state < UP && n <= PEER_ACCEPTING_MAX)
			pending[n++] = c;
	}
	for (unsigned i = 0; i + most < n; i++) {
		unsigned same = 0;

		for (unsigned k = i; k < n; k++)
			same += IN6_ARE_ADDR_EQUAL(&pending[i]->source, &pending[k]->source);
		if (same > most) {
			most = same;
			victim = pending[i];
		}
	}
	AN(victim);
	err_set(&e, ERR_FULL, "too many peer handshakes in progress (limit %d)",
		PEER_ACCEPTING_MAX);
	peer_conn_fail(victim, &e);
}

static void on_connection(uv_stream_t *server, int status)
{
	struct peer_transport *t = server->data;
	struct sockaddr_storage ss;
	int n = sizeof ss;
	struct peer_conn *c;

	if (t->closing)
		return;
	if (status < 0) {
		log_event(LOG_WARN, "peer_accept_failed", "reason=%s",
			  log_quote(uv_strerror(status)));
		return;
	}
	c = peer_conn_new(t, false);
	t->n_accepting++;
	c->state = TLS_HANDSHAKE;
	snprintf(c->from, sizeof c->from, "?");
	if (uv_accept(server, (uv_stream_t *)&c->tcp) < 0) {
		peer_conn_close(c);
		return;
	}
	if (uv_tcp_getpeername(&c->tcp, (struct sockaddr *)&ss, &n) == 0) {
		addr_text((struct sockaddr *)&ss, c->from, sizeof c->from);
		c->source = ipaddr_from_sockaddr((struct sockaddr *)&ss);
	}
	peer_conn_start(c);
	if (t->n_accepting > PEER_ACCEPTING_MAX)
		evict_handshake(t);
}

static void on_connect(uv_connect_t *req, int status)
{
	struct peer_conn *c = req->data;

	if (c->state == CLOSED)
		return;
	if (status < 0) {
		struct err e;

		err_set(&e, ERR_UNAVAILABLE, "cannot connect to the peer: %s", uv_strerror(status));
		peer_conn_fail(c, &e);
		return;
	}
	peer_conn_start(c);
}

static void on_resolved(uv_getaddrinfo_t *req, int status, struct addrinfo *ai)
{
	struct peer_conn *c = req->data;
	struct addrinfo *it;
	unsigned n = 0, pick;
	struct err e;
	int rv;

	c->resolving = false;
	if (c->state == CLOSED) {
		uv_freeaddrinfo(ai);
		peer_conn_release(c);
		return;
	}
	for (it = ai; it; it = it->ai_next)
		n++;
	if (status < 0 || n == 0) {
		err_set(&e, ERR_UNAVAILABLE, "cannot resolve %s: %s",
			c->peer->targets[c->target].addr.host,
			status < 0 ? uv_strerror(status) : "no address");
		uv_freeaddrinfo(ai);
		peer_conn_fail(c, &e);
		return;
	}
	/* Rotate through the addresses on successive attempts. */
	pick = c->peer->targets[c->target].attempts++ % n;
	for (it = ai; pick--; it = it->ai_next)
		;
	addr_text(it->ai_addr, c->from, sizeof c->from);
	c->state = CONNECT;
	c->tx_ms = uv_now(c->net->loop);
	c->creq.data = c;
	rv = uv_tcp_connect(&c->creq, &c->tcp, it->ai_addr, on_connect);
	uv_freeaddrinfo(ai);
	if (rv < 0) {
		err_set(&e, ERR_UNAVAILABLE, "cannot connect to the peer: %s", uv_strerror(rv));
		peer_conn_fail(c, &e);
	}
}

/* Dials the peer's next address, if it has any. */
static void dial(struct peer_transport *t, struct transport_peer *p)
{
	struct addrinfo hints = { .ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV };
	enum address_source target = p->next_target;
	const struct addr *a;
	struct peer_conn *c;
	char port[8];
	int rv;

	while (!(a = &p->targets[target].addr)->port) {
		target = (target + 1) % ADDRESS_SOURCES;
		if (target == p->next_target)
			return;
	}
	p->next_target = (target + 1) % ADDRESS_SOURCES;
	c = peer_conn_new(t, true);
	c->target = target;
	c->peer = p;
	p->dial = c;
	c->state = RESOLVE;
	snprintf(c->from, sizeof c->from, "%.50s:%u", a->host, a->port);
	snprintf(port, sizeof port, "%u", a->port);
	c->gai.data = c;
	rv = uv_getaddrinfo(t->loop, &c->gai, on_resolved, a->host, port, &hints);
	if (rv < 0) {
		struct err e;

		err_set(&e, ERR_UNAVAILABLE, "cannot resolve %s: %s", a->host, uv_strerror(rv));
		peer_conn_fail(c, &e);
		return;
	}
	c->resolving = true;
}

/* ---- Timers ------------------------------------------------------------------------------ */

static void conn_tick(struct peer_conn *c, uint64_t now)
{
	struct peer_transport *t = c->net;
	struct err e;

	if (c->state == UP && now >= c->rx_ms + t->timeout_ms) {
		err_set(&e, ERR_TIMEOUT, "received nothing from the peer for %" PRIu64 " ms",
			now - c->rx_ms);
		peer_conn_fail(c, &e);
	} else if (c->state == UP && now >= c->tx_ms + t->keepalive_ms && !c->writing &&
		   !peer_queue_len(&c->peer->queue)) {
		peer_offload_lock(c->offload);
		peer_queue_put_empty(&c->peer->queue);
		peer_offload_unlock(c->offload);
		peer_conn_flush(c);
	} else if (c->state == CONNECT && now >= c->tx_ms + PEER_CONNECT_MS) {
		err_set(&e, ERR_TIMEOUT, "cannot connect to the peer: no response within %d ms",
			PEER_CONNECT_MS);
		peer_conn_fail(c, &e);
	} else if (now >= c->deadline_ms) {
		err_set(&e, ERR_TIMEOUT, "the peer handshake timed out after %d ms",
			PEER_HANDSHAKE_MS);
		peer_conn_fail(c, &e);
	}
}

static void on_timer(uv_timer_t *h)
{
	struct peer_transport *t = h->data;
	uint64_t now = uv_now(t->loop), stall_ms;
	bool found_cluster = false;
	unsigned i;

	/* Time during which this process was stalled does not count toward a peer's timeout,
	 * because its data may be waiting unread. */
	stall_ms = now - t->ticked_ms;
	stall_ms = t->ticked_ms && stall_ms > 2 * t->tick_ms ? stall_ms - t->tick_ms : 0;
	t->ticked_ms = now;
	if (t->thread)
		peer_thread_check(t->thread);
	LIST_FOREACH(it, &t->conns) {
		struct peer_conn *c = container_of(it, struct peer_conn, link);

		c->rx_ms += stall_ms;
		conn_tick(c, now);
		if (t->thread && c->state == UP)
			peer_conn_choose_thread(c);
		if (t->closing)
			return;
	}
	for (i = 1; i < NODE_ID_LIMIT; i++) {
		struct transport_peer *p = &t->peers[i];

		/* A node that a worker found through a seed has no address until a node table lists
		 * it. A node that is still waiting to join never sends a table. */
		found_cluster |= p->conn && p->targets[ADDRESS_IN_TABLE].addr.port;
		if (p->id && !p->dropped && !p->dial && !p->conn && now >= p->dial_at_ms)
			dial(t, p);
	}
	for (i = 0; i < t->n_seeds && !found_cluster; i++)
		if (!t->seeds[i].dial && now >= t->seeds[i].dial_at_ms)
			dial(t, &t->seeds[i]);
}

static void on_async(uv_async_t *h)
{
	struct peer_transport *t = h->data;

	/* on_down() may close other connections, but they leave the list only later. */
	LIST_FOREACH(it, &t->conns) {
		struct peer_conn *c = container_of(it, struct peer_conn, link);

		if (c->broken)
			peer_conn_fail(c, &c->error);
		else if (c->offload)
			peer_conn_receive(c);
	}
}

/* ---- struct net ----------------------------------------------------------- */

static int net_send(struct net *n, uint64_t peer, const void *head, size_t len,
		    struct entry *const *entries, unsigned n_entries)
{
	struct transport_peer *p = transport_find_peer(transport_of(n), peer);
	uint64_t before, bytes;
	int rv;

	if (!p || !p->conn || p->conn->broken)
		return ERR_CLOSED;
	before = p->queue.put_bytes;
	peer_offload_lock(p->conn->offload);
	rv = peer_queue_put(&p->queue, head, len, entries, n_entries);
	peer_offload_unlock(p->conn->offload);
	if (rv)
		return rv;
	bytes = p->queue.put_bytes - before - PEER_FRAME_HEADER;
	p->conn->period_bytes += bytes;
	p->stats.messages_out++;
	p->stats.bytes_out += bytes;
	metric_add(M_PEER_OUT_MESSAGES, 1);
	metric_add(M_PEER_OUT_BYTES, bytes);
	return 0;
}

static void net_flush(struct net *n)
{
	struct peer_transport *t = transport_of(n);

	/* Connections are few, so a linear scan is cheap. */
	LIST_FOREACH(it, &t->conns) {
		struct peer_conn *c = container_of(it, struct peer_conn, link);

		if (c->state == UP && peer_queue_len(&c->peer->queue))
			peer_conn_flush(c);
	}
}

static bool net_is_up(struct net *n, uint64_t peer)
{
	struct transport_peer *p = transport_find_peer(transport_of(n), peer);

	return p && p->conn && !p->conn->broken;
}

static size_t net_queued(struct net *n, uint64_t peer)
{
	struct transport_peer *p = transport_find_peer(transport_of(n), peer);

	if (!p || !p->conn)
		return 0;
	return peer_queue_len(&p->queue) + peer_offload_unsent(p->conn->offload) +
	       p->conn->out.len - p->conn->out_at + p->conn->inflight.len - p->conn->inflight_at;
}

static void net_link_stats(struct net *n, uint64_t peer, struct tcp_stats *out)
{
	struct transport_peer *p = transport_find_peer(transport_of(n), peer);
	uv_os_fd_t fd;

	if (p && p->conn && !uv_fileno((uv_handle_t *)&p->conn->tcp, &fd))
		tcp_stats_get(fd, out);
}

/* ---- Configuration, opening and closing -------------------------------------------------- */

static int check_own_cert(const struct peer_transport *t, const struct tls_ctx *ctx, struct err *e)
{
	char name[TLS_NAME_MAX], missing[ROLES_TEXT_MAX];
	unsigned roles = 0;

	if (t->self)
		transport_node_name(t, t->self, name);
	else if (tls_ctx_local_name(ctx, name, e) ||
		 transport_check_worker_name(t, name, &roles, e))
		return e->code;
	else if (t->roles & ~roles)
		return err_set(e, ERR_TLS, "the certificate %s does not permit the role %s", name,
			       roles_format(missing, t->roles & ~roles, ','));
	return tls_ctx_check_local_cert(ctx, name, e);
}

/* Replaces both TLS contexts, or neither on error. */
static int load_tls(struct peer_transport *t, const struct tls_files *files, struct err *e)
{
	struct tls_ctx *server = NULL, *client = NULL;
	int rv = t->self ? tls_ctx_new(&server, TLS_MUTUAL_SERVER, files, e) : 0;

	if (!rv)
		rv = tls_ctx_new(&client, TLS_MUTUAL_CLIENT, files, e);
	if (!rv && check_own_cert(t, server ? server : client, e))
		rv = err_wrap(e, "certificate file %s", files->cert);
	if (rv) {
		tls_ctx_free(server);
		tls_ctx_free(client);
		return rv;
	}
	/* Existing connections hold their own references to the old contexts. */
	tls_ctx_free(t->server);
	tls_ctx_free(t->client);
	t->server = server;
	t->client = client;
	return 0;
}

int transport_reload(struct net *n, const struct tls_files *files, struct err *e)
{
	struct peer_transport *t = transport_of(n);

	return t->client ? load_tls(t, files, e) : 0;
}

int64_t transport_cert_expires(const struct net *n)
{
	const struct peer_transport *t = transport_of(n);

	return t->client ? tls_ctx_expires(t->client) : 0;
}

static int open_tls(struct peer_transport *t, const struct transport_config *cfg, struct err *e)
{
	struct tls_files files = { .ca = cfg->ca, .cert = cfg->cert, .key = cfg->key };

	if (!cfg->ca && !cfg->cert && !cfg->key) {
		log_event(LOG_WARN, "peer_tls_disabled", "node=%" PRIu64 " reason=%s", t->self,
			  log_quote("peer connections are not encrypted; use this only for tests"));
		return 0;
	}
	return load_tls(t, &files, e);
}

/* Validates a peer's ID and address. The caller checks for duplicates. */
static int parse_peer(const struct peer_transport *t, uint64_t id, const char *text, struct addr *a,
		      struct err *e)
{
	int rv;

	if (id == 0 || id >= NODE_ID_LIMIT)
		return err_set(e, ERR_CONFIG, "node ID %" PRIu64 " is outside the range 1 to %d",
			       id, NODE_ID_LIMIT - 1);
	rv = addr_parse(a, text, e);
	if (rv)
		return err_wrap(e, "address of node %" PRIu64, id);
	if (!t->client && !addr_is_loopback(a))
		return err_set(e, ERR_CONFIG,
			       "cannot connect to node %" PRIu64
			       " at %s: a non-loopback address requires TLS",
			       id, text);
	return 0;
}

static int set_peers(struct peer_transport *t, const struct transport_config *cfg, struct err *e)
{
	unsigned i;

	for (i = 0; i < cfg->n_peers; i++) {
		uint64_t id = cfg->peers[i].id;
		struct addr a;
		int rv = parse_peer(t, id, cfg->peers[i].addr, &a, e);

		if (rv)
			return rv;
		if (id == t->self)
			continue;
		if (t->peers[id].id)
			return err_set(e, ERR_CONFIG, "node %" PRIu64 " is listed twice as a peer",
				       id);
		t->peers[id].targets[ADDRESS_CONFIGURED].addr = a;
		t->peers[id].id = id;
	}
	return 0;
}

static int set_seeds(struct peer_transport *t, const struct transport_config *cfg, struct err *e)
{
	AN(cfg->n_peers <= PEER_SEEDS_MAX);
	for (; t->n_seeds < cfg->n_peers; t->n_seeds++) {
		const char *text = cfg->peers[t->n_seeds].addr;
		struct addr *a = &t->seeds[t->n_seeds].targets[ADDRESS_CONFIGURED].addr;

		if (addr_parse(a, text, e))
			return err_wrap(e, "seed address");
		if (!t->client && !addr_is_loopback(a))
			return err_set(e, ERR_CONFIG,
				       "cannot connect to %s: a non-loopback address requires TLS",
				       text);
	}
	return 0;
}

/* An address that is new for a disconnected peer is dialed at once. */
static void set_address(struct transport_peer *p, enum address_source source, const struct addr *a)
{
	bool known = false;

	for (unsigned i = 0; i < ADDRESS_SOURCES; i++)
		known |= addr_equal(&p->targets[i].addr, a);
	p->targets[source].addr = *a;
	if (known || p->conn)
		return;
	if (p->dial)
		peer_conn_close(p->dial);
	p->next_target = source;
	p->retry_ms = p->dial_at_ms = 0;
}

static void net_suggest_address(struct net *n, uint64_t peer, const char *address)
{
	struct transport_peer *p = transport_find_peer(transport_of(n), peer);
	struct addr a;
	struct err e;

	if (p && !parse_peer(transport_of(n), peer, address, &a, &e))
		set_address(p, ADDRESS_SUGGESTED, &a);
}

/* A listener on all interfaces is reachable at the local address of the peer's connection. */
static bool net_local_address(struct net *n, uint64_t peer, char out[NET_ADDRESS_MAX])
{
	struct peer_transport *t = transport_of(n);
	struct transport_peer *p = transport_find_peer(t, peer);
	struct sockaddr_storage ss;
	struct sockaddr *sa = (struct sockaddr *)&ss;
	int len = sizeof ss;

	if (!p || !p->conn || uv_tcp_getsockname(&t->listener, sa, &len))
		return false;
	addr_text(sa, out, NET_ADDRESS_MAX);
	if (strncmp(out, "0.0.0.0:", 8) && strncmp(out, "[::]:", 5))
		return true;
	len = sizeof ss;
	if (uv_tcp_getsockname(&p->conn->tcp, sa, &len))
		return false;
	addr_text(sa, out, NET_ADDRESS_MAX);
	snprintf(strrchr(out, ':'), sizeof ":65535", ":%u", t->port);
	return true;
}

static const struct net_ops transport_ops = {
	.send = net_send,
	.flush = net_flush,
	.is_up = net_is_up,
	.queued = net_queued,
	.link_stats = net_link_stats,
	.local_address = net_local_address,
	.suggest_address = net_suggest_address,
};

int transport_set_peer(struct net *n, uint64_t id, const char *addr, struct err *e)
{
	struct peer_transport *t = transport_of(n);
	struct transport_peer *p;
	struct addr a;
	int rv = parse_peer(t, id, addr, &a, e);

	if (rv)
		return rv;
	if (id == t->self)
		return err_set(e, ERR_CONFIG, "cannot add node %" PRIu64 " as its own peer", id);
	p = &t->peers[id];
	if (p->id && !p->dropped && addr_equal(&p->targets[ADDRESS_IN_TABLE].addr, &a))
		return 0;
	log_event(LOG_INFO, "peer_configured", "peer=%" PRIu64 " addr=%s", id, addr);
	p->id = id;
	p->dropped = false;
	set_address(p, ADDRESS_IN_TABLE, &a);
	return 0;
}

void transport_remove_peer(struct net *n, uint64_t id)
{
	struct peer_transport *t = transport_of(n);
	struct transport_peer *p = transport_find_peer(t, id);
	struct err reason;

	if (!p)
		return;
	log_event(LOG_INFO, "peer_removed", "peer=%" PRIu64, id);
	p->dropped = true;
	err_set(&reason, ERR_CLOSED, "the node was removed from the peer list");
	if (p->conn)
		peer_conn_fail_later(p->conn, &reason);
	if (p->dial && p->dial != p->conn)
		peer_conn_fail_later(p->dial, &reason);
	transport_reap_peer(p);
}

/* Creates the listening socket without libuv, so that an error needs no asynchronous cleanup. */
static int open_socket(const char *text, bool plain, uint16_t *port, int *out, struct err *e)
{
	struct addrinfo hints = { .ai_socktype = SOCK_STREAM,
				  .ai_flags = AI_PASSIVE | AI_NUMERICSERV };
	struct addrinfo *ai;
	union {
		struct sockaddr sa;
		struct sockaddr_in v4;
		struct sockaddr_in6 v6;
	} bound = { 0 };
	socklen_t len = sizeof bound;
	char service[8];
	struct addr a;
	int fd, one = 1, rv = addr_parse(&a, text, e);

	if (rv)
		return err_wrap(e, "peer listen address");
	if (plain && !addr_is_loopback(&a))
		return err_set(e, ERR_CONFIG,
			       "cannot listen for peers at %s: a non-loopback address "
			       "requires TLS",
			       text);
	snprintf(service, sizeof service, "%u", a.port);
	rv = getaddrinfo(a.host, service, &hints, &ai);
	if (rv)
		return err_set(e, ERR_CONFIG, "cannot resolve %s: %s", a.host, gai_strerror(rv));
	fd = socket(ai->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	if (fd < 0) {
		rv = err_errno(e, errno, "cannot create a socket to listen for peers");
	} else if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one) ||
		   bind(fd, ai->ai_addr, ai->ai_addrlen) || listen(fd, BACKLOG)) {
		rv = err_errno(e, errno, "cannot listen for peers at %s", text);
	} else if (getsockname(fd, &bound.sa, &len)) {
		rv = err_errno(e, errno, "cannot determine the port of the peer listener");
	}
	freeaddrinfo(ai);
	if (rv) {
		if (fd >= 0)
			close(fd);
		return rv;
	}
	*port = ntohs(bound.sa.sa_family == AF_INET6 ? bound.v6.sin6_port : bound.v4.sin_port);
	*out = fd;
	return 0;
}

static void open_handles(struct peer_transport *t, int fd)
{
	AZ(uv_tcp_init(t->loop, &t->listener));
	AZ(uv_timer_init(t->loop, &t->timer));
	AZ(uv_async_init(t->loop, &t->async, on_async));
	t->listener.data = t->timer.data = t->async.data = t;
	t->open = 3;
	AZ(uv_timer_start(&t->timer, on_timer, 0, t->tick_ms));
	if (!t->self)
		return;
	AZ(uv_tcp_open(&t->listener, fd));
	AZ(uv_listen((uv_stream_t *)&t->listener, BACKLOG, on_connection));
}

int transport_open(struct net **out, void *loop, const struct transport_config *cfg,
		   struct rand *rand, struct err *e)
{
	struct peer_transport *t;
	int fd = -1, rv;

	*out = NULL;
	if (cfg->self >= NODE_ID_LIMIT)
		return err_set(e, ERR_CONFIG, "node ID %" PRIu64 " is outside the range 1 to %d",
			       cfg->self, NODE_ID_LIMIT - 1);
	if (strlen(cfg->cluster_name) > PEER_CLUSTER_NAME_MAX)
		return err_set(e, ERR_CONFIG, "the cluster name is longer than %d bytes",
			       PEER_CLUSTER_NAME_MAX);
	if (cfg->self && !cfg->listen)
		return err_set(e, ERR_CONFIG, "no peer listen address is configured");
	t = xcalloc(1, sizeof *t);
	t->net.ops = &transport_ops;
	t->loop = loop;
	t->rand = rand;
	t->self = cfg->self;
	t->boot = rand_u64(rand);
	memcpy(t->cluster_id, cfg->cluster_id, sizeof t->cluster_id);
	memcpy(t->disk_id, cfg->disk_id, sizeof t->disk_id);
	t->joined = cfg->joined;
	t->bootstrap_nodes = cfg->bootstrap_nodes;
	t->restore_id = cfg->restore_id;
	t->shards = cfg->shards;
	t->roles = cfg->roles;
	t->admit = cfg->admit;
	t->offload_rate = cfg->offload_rate;
	snprintf(t->cluster, sizeof t->cluster, "%s", cfg->cluster_name);
	t->keepalive_ms = cfg->keepalive_ms ? cfg->keepalive_ms : PEER_KEEPALIVE_MS;
	t->timeout_ms = cfg->timeout_ms ? cfg->timeout_ms : PEER_TIMEOUT_MS;
	t->tick_ms = t->keepalive_ms / 4 + 1;
	if (t->tick_ms > TICK_MAX_MS)
		t->tick_ms = TICK_MAX_MS;
	list_init(&t->conns);
	rv = open_tls(t, cfg, e);
	if (!rv)
		rv = t->self ? set_peers(t, cfg, e) : set_seeds(t, cfg, e);
	if (!rv && t->offload_rate)
		rv = peer_thread_open(&t->thread, &t->async, e);
	if (!rv && t->self)
		rv = open_socket(cfg->listen, !t->server, &t->port, &fd, e);
	if (rv) {
		peer_thread_close(t->thread);
		net_release(t);
		return rv;
	}
	t->read_buffer = xmalloc(PEER_READ_BYTES);
	t->record_buffer = xmalloc(TLS_RECORD_MAX);
	open_handles(t, fd);
	if (t->self)
		log_event(LOG_INFO, "peer_listening", "node=%" PRIu64 " listen=%s port=%u tls=%s",
			  t->self, cfg->listen, t->port, t->server ? "yes" : "no");
	*out = &t->net;
	return 0;
}

static void on_handle_closed(uv_handle_t *h)
{
	transport_unref(h->data);
}

void transport_close(struct net *n, void (*closed)(void *arg), void *arg)
{
	struct peer_transport *t = transport_of(n);

	AN(!t->closing);
	t->closing = true;
	t->closed = closed;
	t->closed_arg = arg;
	LIST_FOREACH(it, &t->conns)
		peer_conn_close(container_of(it, struct peer_conn, link));
	peer_thread_close(t->thread);
	uv_close((uv_handle_t *)&t->listener, on_handle_closed);
	uv_close((uv_handle_t *)&t->timer, on_handle_closed);
	uv_close((uv_handle_t *)&t->async, on_handle_closed);
}

uint16_t transport_port(const struct net *n)
{
	return transport_of(n)->port;
}

unsigned transport_disk_rejections(const struct net *n, char reason[160])
{
	const struct peer_transport *t = transport_of(n);
	unsigned i, count = 0;

	reason[0] = 0;
	for (i = 1; i < NODE_ID_LIMIT; i++) {
		const struct transport_peer *p = &t->peers[i];

		if (!p->id || !p->stats.rejected_by_peer)
			continue;
		if (!count++)
			snprintf(reason, 160, "%s", p->stats.last_error);
	}
	return count;
}

void transport_refusal(const struct net *n, char reason[160])
{
	memcpy(reason, transport_of(n)->refusal, 160);
}

int transport_stats(const struct net *n, uint64_t peer, struct peer_stats *out)
{
	struct transport_peer *p = transport_find_peer(transport_of(n), peer);

	if (!p)
		return ERR_NOT_FOUND;
	*out = p->stats;
	return 0;
}
