/* Provider for Web Push (RFC 8030), which serves browsers and UnifiedPush.
 *
 * Clients choose the servers. A server is therefore "unproven", and allowed only a few
 * concurrent requests, until it has responded once. This keeps a client that registers an
 * unresponsive server from delaying other accounts. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/codec/json_writer.h"
#include "base/crypto/hash.h"
#include "base/crypto/jws.h"
#include "base/crypto/secret.h"
#include "base/os/curl_env.h"
#include "push/provider/provider.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SERVERS_MAX 256				   /* servers tracked at one time */
#define IN_FLIGHT_MAX 256			   /* per server that has responded */
#define UNPROVEN_IN_FLIGHT_MAX 4		   /* per unproven server */
#define UNPROVEN_TOTAL_MAX (fetch_pool_size() / 2) /* for all unproven servers together */
#define TOKEN_LIFETIME_MS (12 * 3600000u)	   /* at most 24 hours (RFC 8292, section 2) */
#define BODY_LEN 96 /* payloads are padded to this size to hide their length */

struct vapid_keys {
	struct jws_key *key;
	uint8_t point[WEB_POINT_LEN];
	char *point_base64; /* the public key in base64url */
};

/* ---- Credentials ------------------------------------------------------------------------- */

static int check_contact(const char *s, struct err *e)
{
	if ((strncmp(s, "mailto:", 7) && strncmp(s, "https://", 8)) || strpbrk(s, "\"\\ <>"))
		return err_set(e, ERR_CONFIG,
			       "push.web_contact: expected mailto:ADDRESS or an https URL "
			       "at which push services can contact the operator");
	return 0;
}

static void web_unload(struct push *p, void *state)
{
	struct vapid_keys *k = state;

	(void)p;
	jws_key_free(k->key);
	free(k->point_base64);
	free(k);
}

static int web_load(struct push *p, void **out, struct err *e)
{
	const struct conf *c = p->conf;
	struct buf pem = BUF_INIT, text = BUF_INIT;
	struct vapid_keys *k;
	int rv;

	if (!*c->push.web_key)
		return 0;
	rv = check_contact(c->push.web_contact, e);
	if (!rv)
		rv = push_read_secret("push.web_key", c->push.web_key, &pem, e);
	if (rv)
		return rv;
	k = xcalloc(1, sizeof *k);
	if (jws_key_read(&k->key, JWS_ES256, pem.data, pem.len, e))
		rv = err_wrap(e, "push.web_key: %s", c->push.web_key);
	secret_release(&pem);
	if (rv) {
		web_unload(p, k);
		return rv;
	}
	jws_key_point(k->key, k->point);
	base64url_put(&text, k->point, sizeof k->point);
	buf_u8(&text, 0);
	k->point_base64 = (char *)text.data;
	*out = k;
	return 0;
}

bool push_web_key(const struct push *p, uint8_t out[65])
{
	const struct vapid_keys *k = p->keys[PUSH_WEB];

	if (k)
		memcpy(out, k->point, WEB_POINT_LEN);
	return k != NULL;
}

/* Returns the VAPID token for the server's origin (RFC 8292), signing a new one if necessary. */
static const struct credential *web_get_credential(struct push_request *req)
{
	struct push *p = req->push;
	const struct vapid_keys *k = p->keys[PUSH_WEB];
	struct credential *c = &req->server->cred;
	uint64_t now = clock_wall_ms(p->clock);
	struct buf b = BUF_INIT, claims = BUF_INIT;
	struct json_writer w;

	if (credential_is_valid(c, now))
		return c;
	/* The token is renewed after half of its lifetime. */
	w = json_writer_open(&claims);
	json_put_string(&w, "aud", req->server->name);
	json_put_u64(&w, "exp", (now + TOKEN_LIFETIME_MS) / 1000);
	json_put_string(&w, "sub", p->conf->push.web_contact);
	buf_puts(&b, "authorization: vapid t=");
	jws_put(&b, k->key, NULL, json_writer_close(&w));
	buf_release(&claims);
	buf_printf(&b, ",k=%s", k->point_base64);
	buf_u8(&b, 0);
	credential_set(p, c, (char *)b.data, now, TOKEN_LIFETIME_MS / 2);
	return c;
}

static bool web_renew(struct push_request *req)
{
	struct credential *c = &req->server->cred;

	if (c->serial == req->credential)
		credential_clear(c);
	return req->push->keys[PUSH_WEB] != NULL;
}

/* ---- Servers ----------------------------------------------------------------------------- */

/* Evicts the least recently used idle server. Returns false if all servers are busy. */
static bool evict_server(struct push *p)
{
	struct map_slot *oldest = NULL;

	MAP_FOREACH(slot, &p->web) {
		const struct push_server *s = slot->val;

		if (!s->in_flight &&
		    (!oldest || s->used_ms < ((struct push_server *)oldest->val)->used_ms))
			oldest = slot;
	}
	if (oldest) {
		struct push_server *s = map_del(&p->web, oldest->key);

		credential_clear(&s->cred);
		free(s->name);
		free(s);
	}
	return oldest != NULL;
}

static struct push_server *web_select_server(struct push *p, const struct push_endpoint *endpoint)
{
	size_t n = push_url_origin(endpoint->token, endpoint->token_len);
	uint64_t key = xxh3(endpoint->token, n);
	struct push_server *s = map_get(&p->web, key);

	if (!s) {
		if (p->web.len >= SERVERS_MAX && !evict_server(p))
			return NULL;
		s = xcalloc(1, sizeof *s);
		s->name = xasprintf("%.*s", (int)n, endpoint->token);
		map_put(&p->web, key, s);
	}
	/* After a hash collision, the new origin must wait until the other one is evicted. */
	if (strlen(s->name) != n || memcmp(s->name, endpoint->token, n))
		return NULL;
	if (s->in_flight >= (s->responded ? IN_FLIGHT_MAX : UNPROVEN_IN_FLIGHT_MAX) ||
	    (!s->responded && p->n_unproven >= UNPROVEN_TOTAL_MAX))
		return NULL;
	s->used_ms = clock_ms(p->clock);
	return s;
}

/* ---- Notifications ----------------------------------------------------------------------- */

static void put_body(struct push_request *req)
{
	const struct push_job *job = req->job;
	struct rand *rand = req->push->rand;
	uint8_t scalar[32], salt[WEB_SALT_LEN];
	struct buf text = BUF_INIT;
	struct json_writer w = json_writer_open(&text);
	char id[33];

	push_request_format_id(req, id);
	json_put_string(&w, "quipu", id);
	if (job->badge != UINT32_MAX)
		json_put_u64(&w, "badge", job->badge);
	if (job->call)
		json_put_bool(&w, "call", true);
	json_writer_close(&w);
	rand_fill(rand, salt, sizeof salt);
	do
		rand_fill(rand, scalar, sizeof scalar);
	while (!webpush_encrypt(&req->body, job->endpoint.p256dh, job->endpoint.auth, scalar, salt,
				text.data, text.len, BODY_LEN - text.len));
	buf_release(&text);
	explicit_bzero(scalar, sizeof scalar);
}

static void web_build_request(struct push_request *req)
{
	const struct push_job *job = req->job;
	char host[URL_HOST_MAX];

	push_request_set_url(req, "%.*s", (int)job->endpoint.token_len, job->endpoint.token);
	req->http.untrusted_host = !url_host(host, req->url) ||
				   !host_list_contains(req->push->conf->push.web_trusted_hosts,
						       host);
	push_request_add_header(req, "content-type: application/octet-stream");
	push_request_add_header(req, "content-encoding: aes128gcm");
	push_request_add_header(req, "ttl: %" PRIu32, job->ttl_s);
	push_request_add_header(req, "urgency: %s", job->urgent ? "high" : "low");
	push_request_add_header(req, "topic: " PUSH_COLLAPSE);
	put_body(req);
}

static int classify_response(unsigned status)
{
	switch (status) {
	case 200 ... 299:
		return PROVIDER_SENT;
	case 401:
	case 403:
		return PROVIDER_BAD_CREDENTIAL;
	case 404:
	case 410:
		return PROVIDER_GONE;
	/* Throttle only this subscription. Many accounts share a server, so one of them must
	 * not be able to open its circuit breaker. */
	case 429:
		return PROVIDER_THROTTLED;
	case 500 ... 599:
		return PROVIDER_UNAVAILABLE;
	default:
		return PROVIDER_REJECTED;
	}
}

static void web_parse_response(struct push_request *req, unsigned status, const struct buf *body,
			       struct provider_result *result)
{
	(void)req;
	(void)body;
	provider_result_set(result, classify_response(status), "%u", status);
}

/* If a new token is rejected too, the browser subscribed with a different VAPID key. That is a
 * fault of the endpoint, not of the server. */
const struct push_provider push_web = {
	"web",
	web_load,
	web_unload,
	web_select_server,
	web_get_credential,
	web_build_request,
	web_parse_response,
	web_renew,
	PROVIDER_REJECTED,
};
