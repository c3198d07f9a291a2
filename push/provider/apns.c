/* Provider for the Apple Push Notification service (APNs). Each notification is one request on
 * a multiplexed HTTP/2 connection. Requests carry a locally signed provider token, which Apple
 * requires to be refreshed every 20 to 60 minutes (developer.apple.com, "Establishing a
 * token-based connection to APNs"). */
#include "base/alloc.h"
#include "base/codec/json_writer.h"
#include "base/crypto/hash.h"
#include "base/crypto/jws.h"
#include "base/crypto/secret.h"
#include "push/provider/provider.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#define TOKEN_LIFETIME_MS (40 * 60000u)
#define TOKEN_MIN_AGE_MS (20 * 60000u) /* APNs rejects more frequent refreshes */
#define ID_LEN 10		       /* length of a key ID or team ID */

struct apns_keys {
	struct jws_key *key;
	uint8_t file_hash[SHA256_LEN]; /* SHA-256 of the key file */
	struct credential cred;	       /* shared by production and sandbox */
};

static int check_id(const char *setting, const char *id, struct err *e)
{
	if (strlen(id) == ID_LEN && strspn(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789") == ID_LEN)
		return 0;
	return err_set(e, ERR_CONFIG, "%s: expected an ID of %d uppercase letters and digits",
		       setting, ID_LEN);
}

static void set_server_urls(struct push *p)
{
	const char *url = p->conf->push.apns_url;

	free(p->apple[0].name);
	free(p->apple[1].name);
	p->apple[0].name = push_server_name(*url ? url : "https://api.push.apple.com");
	p->apple[1].name = push_server_name(*url ? url : "https://api.sandbox.push.apple.com");
}

static void apns_unload(struct push *p, void *state)
{
	struct apns_keys *k = state;

	(void)p;
	jws_key_free(k->key);
	credential_clear(&k->cred);
	free(k);
}

/* Keeps the provider token if a reload finds the same key, because APNs rejects frequent token
 * changes. */
static void keep_token(const struct push *p, struct apns_keys *k)
{
	const struct apns_keys *old = p->keys[PUSH_APNS];

	if (!old || !old->cred.header || memcmp(old->file_hash, k->file_hash, sizeof k->file_hash))
		return;
	k->cred = old->cred;
	k->cred.header = xstrdup(old->cred.header);
}

static int apns_load(struct push *p, void **out, struct err *e)
{
	const struct conf *c = p->conf;
	struct buf pem = BUF_INIT;
	struct apns_keys *k;
	int rv;

	if (!*c->push.apns_key)
		return 0;
	rv = check_id("push.apns_key_id", c->push.apns_key_id, e);
	if (!rv)
		rv = check_id("push.apns_team", c->push.apns_team, e);
	if (!rv && *c->push.apns_url && push_url_check(p, c->push.apns_url, e))
		rv = err_wrap(e, "push.apns_url");
	if (!rv)
		rv = push_read_secret("push.apns_key", c->push.apns_key, &pem, e);
	if (rv)
		return rv;
	k = xcalloc(1, sizeof *k);
	if (jws_key_read(&k->key, JWS_ES256, pem.data, pem.len, e))
		rv = err_wrap(e, "push.apns_key: %s", c->push.apns_key);
	sha256(pem.data, pem.len, k->file_hash);
	secret_release(&pem);
	if (rv) {
		apns_unload(p, k);
		return rv;
	}
	keep_token(p, k);
	set_server_urls(p);
	*out = k;
	return 0;
}

static struct push_server *apns_select_server(struct push *p, const struct push_endpoint *endpoint)
{
	return &p->apple[endpoint->flags & PUSH_SANDBOX ? 1 : 0];
}

static const struct credential *apns_get_credential(struct push_request *req)
{
	struct push *p = req->push;
	struct apns_keys *k = p->keys[PUSH_APNS];
	uint64_t now = clock_wall_ms(p->clock);
	struct buf b = BUF_INIT, claims = BUF_INIT;
	struct json_writer w;

	if (credential_is_valid(&k->cred, now))
		return &k->cred;
	w = json_writer_open(&claims);
	json_put_string(&w, "iss", p->conf->push.apns_team);
	json_put_u64(&w, "iat", now / 1000);
	buf_puts(&b, "authorization: bearer ");
	jws_put(&b, k->key, p->conf->push.apns_key_id, json_writer_close(&w));
	buf_release(&claims);
	buf_u8(&b, 0);
	credential_set(p, &k->cred, (char *)b.data, now, TOKEN_LIFETIME_MS);
	return &k->cred;
}

/* The payload has no message content. It names a localized string, which the app may replace
 * after it has fetched its inbox. */
static void put_payload(struct push_request *req)
{
	const struct push_job *job = req->job;
	struct json_writer w = json_writer_open(&req->body);
	char id[33];

	push_request_format_id(req, id);
	json_begin_object(&w, "aps");
	if (job->urgent) {
		json_begin_object(&w, "alert");
		json_put_string(&w, "loc-key", "QUIPU_INBOX");
		json_end(&w);
		json_put_string(&w, "sound", "default");
		json_put_u64(&w, "mutable-content", 1);
		if (job->badge != UINT32_MAX)
			json_put_u64(&w, "badge", job->badge);
	} else {
		json_put_u64(&w, "content-available", 1);
	}
	json_end(&w);
	json_put_string(&w, "quipu", id);
	json_writer_close(&w);
}

static void apns_build_request(struct push_request *req)
{
	const struct push_job *job = req->job;
	const struct push_endpoint *endpoint = &job->endpoint;
	uint64_t now_s = clock_wall_ms(req->push->clock) / 1000;
	char id[33];

	push_request_format_id(req, id);
	push_request_set_url(req, "%s/3/device/%.*s", req->server->name, (int)endpoint->token_len,
			     endpoint->token);
	push_request_add_header(req, "apns-id: %.8s-%.4s-%.4s-%.4s-%.12s", id, id + 8, id + 12,
				id + 16, id + 20);
	push_request_add_header(req, "apns-topic: %.*s", (int)endpoint->topic_len, endpoint->topic);
	push_request_add_header(req, "apns-push-type: %s", job->urgent ? "alert" : "background");
	push_request_add_header(req, "apns-priority: %d", job->urgent ? 10 : 5);
	push_request_add_header(req, "apns-expiration: %" PRIu64,
				job->ttl_s ? now_s + job->ttl_s : 0);
	push_request_add_header(req, "apns-collapse-id: " PUSH_COLLAPSE);
	push_request_add_header(req, "content-type: application/json");
	put_payload(req);
}

/* APNs error reasons that need different handling than their HTTP status implies. */
static const struct {
	const char *reason;
	int kind;
} reasons[] = {
	{ "IdleTimeout", PROVIDER_RECONNECT },		     /* 400: the connection was closing */
	{ "ExpiredProviderToken", PROVIDER_BAD_CREDENTIAL }, /* 403, like the next two */
	{ "InvalidProviderToken", PROVIDER_BAD_CREDENTIAL },
	{ "MissingProviderToken", PROVIDER_BAD_CREDENTIAL },
	{ "TooManyProviderTokenUpdates", PROVIDER_AUTH_FAILED }, /* 429 */
};

static int classify_response(unsigned status, const char *reason)
{
	unsigned i;

	for (i = 0; i < sizeof reasons / sizeof reasons[0]; i++)
		if (strcmp(reason, reasons[i].reason) == 0)
			return reasons[i].kind;
	switch (status) {
	case 200:
		return PROVIDER_SENT;
	case 400:
	case 404:
	case 405:
	case 413:
		return PROVIDER_REJECTED;
	case 403:
		return PROVIDER_AUTH_FAILED;
	case 410:
		return PROVIDER_GONE;
	case 429:
		return PROVIDER_THROTTLED;
	default:
		return PROVIDER_UNAVAILABLE;
	}
}

static void apns_parse_response(struct push_request *req, unsigned status, const struct buf *body,
				struct provider_result *result)
{
	json_t *doc = json_loadb((const char *)body->data, body->len, JSON_REJECT_DUPLICATES, NULL);
	const char *reason = json_string_value(json_object_get(doc, "reason"));
	json_int_t timestamp = json_integer_value(json_object_get(doc, "timestamp"));

	(void)req;
	if (!reason || strspn(reason, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz") !=
			       strlen(reason))
		reason = "";
	provider_result_set(result, classify_response(status, reason), "%u%s%s", status,
			    *reason ? " " : "", reason);
	result->gone_ms = timestamp > 0 ? (uint64_t)timestamp : 0;
	json_decref(doc);
}

static bool apns_renew(struct push_request *req)
{
	struct apns_keys *k = req->push->keys[PUSH_APNS];
	uint64_t now = clock_wall_ms(req->push->clock);

	if (!k || k->cred.serial != req->credential)
		return k != NULL;
	/* If APNs rejects a recent token, the key or the clock is wrong, and a new token would
	 * fail too. */
	if (credential_is_valid(&k->cred, now) && now - k->cred.issued_ms < TOKEN_MIN_AGE_MS)
		return false;
	credential_clear(&k->cred);
	return true;
}

const struct push_provider push_apns = {
	"apns",
	apns_load,
	apns_unload,
	apns_select_server,
	apns_get_credential,
	apns_build_request,
	apns_parse_response,
	apns_renew,
	PROVIDER_AUTH_FAILED,
};
