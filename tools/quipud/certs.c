/* Certificates of links and gateway, and the keys of tokens: read again while everything
 * runs; how long certificates last. */
#include "base/crypto/hash.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/transport/peer.h"
#include "gateway/gateway_impl.h"
#include "media/service.h"
#include "push/push.h"

#include <inttypes.h>
#include <sys/stat.h>

static int load_web(const struct gateway *g, struct tls_ctx **out, struct err *e)
{
	struct tls_files files = { .cert = g->conf->gateway.tls_cert,
				   .key = g->conf->gateway.tls_key };

	*out = NULL;
	if (!files.cert[0])
		return 0;
	if (tls_ctx_new(out, TLS_SERVER, &files, e))
		return err_wrap(e, "gateway.tls_cert");
	return 0;
}

/* Other files, or none, have another stamp.  Token keys are not among them: they change
 * step by step, and somebody waits for each (operations.md). */
static uint64_t files_stamp(const struct conf *c)
{
	const char *const paths[] = { c->tls.ca,	   c->tls.cert,	       c->tls.key,
				      c->gateway.tls_cert, c->gateway.tls_key, c->push.apns_key,
				      c->push.fcm_account, c->push.web_key,    c->push.ca };
	uint64_t all[sizeof paths / sizeof paths[0]][4] = { 0 };
	struct stat st;
	size_t i;

	for (i = 0; i < sizeof paths / sizeof paths[0]; i++) {
		if (!paths[i][0] || stat(paths[i], &st))
			continue;
		all[i][0] = st.st_ino;
		all[i][1] = (uint64_t)st.st_size;
		all[i][2] = (uint64_t)st.st_mtim.tv_sec;
		all[i][3] = (uint64_t)st.st_mtim.tv_nsec;
	}
	return xxh3(all, sizeof all);
}

int certs_open(struct gateway *g, struct err *e)
{
	g->files_read = g->files_seen = files_stamp(g->conf);
	return load_web(g, &g->tls, e);
}

void gateway_links(struct gateway *g, struct net *links)
{
	g->links = links;
	certs_look(g);
}

uint64_t certs_links_until(const struct gateway *g)
{
	int64_t until = g->links ? link_cert_expires(g->links) : 0;

	return until > 0 ? (uint64_t)until : 0;
}

uint64_t certs_gateway_until(const struct gateway *g)
{
	int64_t until = g->tls ? tls_ctx_expires(g->tls) : 0;

	return until > 0 ? (uint64_t)until : 0;
}

int gateway_reload(struct gateway *g, struct err *e)
{
	struct tls_files files = { .ca = g->conf->tls.ca,
				   .cert = g->conf->tls.cert,
				   .key = g->conf->tls.key };
	struct token_keys *keys = NULL;
	struct tls_ctx *web;
	int rv;

	/* Also of what is no good: that is said once, until it changes. */
	g->files_read = files_stamp(g->conf);
	rv = load_web(g, &web, e);
	if (!rv)
		rv = gateway_token_keys(g, &keys, false, e);
	if (!rv)
		rv = push_reload(g->push, e);
	if (!rv && g->depot)
		rv = depot_reload(g->depot, e);
	if (!rv && g->links) {
		rv = link_reload(g->links, &files, e);
		if (rv)
			err_wrap(e, "links");
	}
	if (rv) {
		tls_ctx_free(web);
		token_keys_free(keys);
		metric_add(M_CERT_RELOADS_FAILED, 1);
		log_event(LOG_ERROR, "certs_reload_failed", "why=%s", log_quote(e->msg));
		return rv;
	}
	tls_ctx_free(g->tls); /* connections keep what they need */
	g->tls = web;
	token_keys_free(g->keys);
	g->keys = keys;
	metric_add(M_CERT_RELOADS, 1);
	certs_look(g);
	log_event(LOG_INFO, "certs_reloaded",
		  "links_until=%" PRIu64 " gateway_until=%" PRIu64 " token_keys=%u",
		  certs_links_until(g), certs_gateway_until(g), token_keys_count(keys));
	return 0;
}

/* 0: there is none; 1: expired, so that an alarm can tell the two. */
static uint64_t left_s(uint64_t until_s, uint64_t now_s)
{
	if (!until_s)
		return 0;
	return until_s > now_s + 1 ? until_s - now_s : 1;
}

/* A certificate and its key come one after the other: what still moves is left alone. */
void certs_follow(struct gateway *g)
{
	uint64_t now_ms = clock_ms(g->clock), every_ms = g->conf->node.reload_s * 1000;
	uint64_t stamp;
	struct err e;

	if (!every_ms || now_ms < g->files_ms)
		return;
	g->files_ms = now_ms + every_ms;
	stamp = files_stamp(g->conf);
	if (stamp != g->files_read && stamp == g->files_seen)
		gateway_reload(g, &e); /* it says what it found */
	g->files_seen = stamp;
}

void certs_look(struct gateway *g)
{
	uint64_t now_s = clock_wall_ms(g->clock) / 1000;

	metric_set(M_PEER_CERT_SECONDS, left_s(certs_links_until(g), now_s));
	metric_set(M_GATEWAY_CERT_SECONDS, left_s(certs_gateway_until(g), now_s));
}
