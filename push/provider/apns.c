/* Apple: one request a wake-up, on few connections with many at once.  The token that
 * says who we are is ours to make, and Apple wants it 20 to 60 minutes old at most
 * (developer.apple.com, "Establishing a token-based connection to APNs"). */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "push/provider/provider.h"
#include "base/crypto/jws.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TOKEN_MS (40 * 60000u)
#define TOKEN_LEAST_MS (20 * 60000u) /* a newer one is refused as too soon */
#define ID_LEN 10		     /* of keys and teams */

struct keys {
	struct jws_key *key;
	uint8_t file[SHA256_LEN]; /* its hash */
	struct credential cred;	  /* for both servers */
};

static int check_id(const char *setting, const char *id, struct err *e)
{
	if (strlen(id) == ID_LEN && strspn(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789") == ID_LEN)
		return 0;
	return err_set(e, ERR_CONFIG,
		       "%s: %d letters and digits are expected, as Apple "
		       "shows them",
		       setting, ID_LEN);
}

static void name_servers(struct push *p)
{
	const char *url = p->conf->push.apns_url;

	free(p->apple[0].name);
	free(p->apple[1].name);
	p->apple[0].name = push_server_name(*url ? url : "https://api.push.apple.com");
	p->apple[1].name = push_server_name(*url ? url : "https://api.sandbox.push.apple.com");
}

static void apns_unload(struct push *p, void *state)
{
	struct keys *k = state;

	(void)p;
	jws_key_free(k->key);
	credential_clear(&k->cred);
	free(k);
}

/* Who reads the same key again keeps the token: Apple refuses those who have new ones all
 * the time. */
static void keep_token(const struct push *p, struct keys *k)
{
	const struct keys *old = p->keys[PUSH_APNS];

	if (!old || !old->cred.field || memcmp(old->file, k->file, sizeof k->file))
		return;
	k->cred = old->cred;
	k->cred.field = xstrdup(old->cred.field);
}

static int apns_load(struct push *p, void **out, struct err *e)
{
	const struct conf *c = p->conf;
	struct buf pem = BUF_INIT;
	struct keys *k;
	int rv;

	if (!*c->push.apns_key)
		return 0;
	rv = check_id("push.apns_key_id", c->push.apns_key_id, e);
	if (!rv)
		rv = check_id("push.apns_team", c->push.apns_team, e);
	if (!rv && *c->push.apns_url && push_url_check(p, c->push.apns_url, e))
		rv = err_wrap(e, "push.apns_url");
	if (!rv)
		rv = push_secret("push.apns_key", c->push.apns_key, &pem, e);
	if (rv)
		return rv;
	k = xcalloc(1, sizeof *k);
	if (jws_key_read(&k->key, JWS_ES256, pem.data, pem.len, e))
		rv = err_wrap(e, "push.apns_key: %s", c->push.apns_key);
	sha256(pem.data, pem.len, k->file);
	secret_release(&pem);
	if (rv) {
		apns_unload(p, k);
		return rv;
	}
	keep_token(p, k);
	name_servers(p);
	*out = k;
	return 0;
}

static struct server *apns_server(struct push *p, const struct push_place *to)
{
	return &p->apple[to->flags & PUSH_SANDBOX ? 1 : 0];
}

static const struct credential *apns_ready(struct trip *t)
{
	struct push *p = t->push;
	struct keys *k = p->keys[PUSH_APNS];
	uint64_t now = clock_wall_ms(p->clock);
	struct buf b = BUF_INIT;
	char header[40], claims[80];

	if (credential_good(&k->cred, now))
		return &k->cred;
	snprintf(header, sizeof header, ",\"kid\":\"%.*s\"", ID_LEN, p->conf->push.apns_key_id);
	snprintf(claims, sizeof claims, "{\"iss\":\"%.*s\",\"iat\":%" PRIu64 "}", ID_LEN,
		 p->conf->push.apns_team, now / 1000);
	buf_puts(&b, "authorization: bearer ");
	jws_put(&b, k->key, header, claims);
	buf_u8(&b, 0);
	credential_set(p, &k->cred, (char *)b.data, now, TOKEN_MS);
	return &k->cred;
}

/* Who the device is for learns from the inbox what came, not from here: the app has the
 * text, or puts its own in its place. */
static void put_payload(struct trip *t)
{
	const struct push_job *j = t->job;
	char id[33];

	trip_id(t, id);
	if (j->urgent) {
		buf_puts(&t->body, "{\"aps\":{\"alert\":{\"loc-key\":\"QUIPU_INBOX\"},"
				   "\"sound\":\"default\",\"mutable-content\":1");
		if (j->badge != UINT32_MAX)
			buf_printf(&t->body, ",\"badge\":%" PRIu32, j->badge);
	} else {
		buf_puts(&t->body, "{\"aps\":{\"content-available\":1");
	}
	buf_printf(&t->body, "},\"quipu\":\"%s\"}", id);
}

static void apns_write(struct trip *t)
{
	const struct push_job *j = t->job;
	const struct push_place *to = &j->place;
	uint64_t now_s = clock_wall_ms(t->push->clock) / 1000;
	char id[33];

	trip_id(t, id);
	trip_url(t, "%s/3/device/%.*s", t->server->name, (int)to->token_len, to->token);
	trip_field(t, "apns-id: %.8s-%.4s-%.4s-%.4s-%.12s", id, id + 8, id + 12, id + 16, id + 20);
	trip_field(t, "apns-topic: %.*s", (int)to->topic_len, to->topic);
	trip_field(t, "apns-push-type: %s", j->urgent ? "alert" : "background");
	trip_field(t, "apns-priority: %d", j->urgent ? 10 : 5);
	trip_field(t, "apns-expiration: %" PRIu64, j->ttl_s ? now_s + j->ttl_s : 0);
	trip_field(t, "apns-collapse-id: " PUSH_COLLAPSE);
	trip_field(t, "content-type: application/json");
	put_payload(t);
}

/* Those whose status does not say enough. */
static const struct {
	const char *reason;
	int is;
} reasons[] = {
	{ "IdleTimeout", V_AGAIN },	   /* 400: the connection was closing */
	{ "ExpiredProviderToken", V_KEY }, /* 403, as the next two */
	{ "InvalidProviderToken", V_KEY },
	{ "MissingProviderToken", V_KEY },
	{ "TooManyProviderTokenUpdates", V_LOCKED }, /* 429 */
};

static int meaning(unsigned status, const char *reason)
{
	unsigned i;

	for (i = 0; i < sizeof reasons / sizeof reasons[0]; i++)
		if (strcmp(reason, reasons[i].reason) == 0)
			return reasons[i].is;
	switch (status) {
	case 200:
		return V_SENT;
	case 400:
	case 404:
	case 405:
	case 413:
		return V_REFUSED;
	case 403:
		return V_LOCKED;
	case 410:
		return V_GONE;
	case 429:
		return V_LATER;
	default:
		return V_ILL;
	}
}

static void apns_read(struct trip *t, unsigned status, const struct buf *answer, struct verdict *v)
{
	json_t *doc = json_loadb((const char *)answer->data, answer->len, JSON_REJECT_DUPLICATES,
				 NULL);
	const char *reason = json_string_value(json_object_get(doc, "reason"));
	json_int_t at = json_integer_value(json_object_get(doc, "timestamp"));

	(void)t;
	if (!reason || strspn(reason, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz") !=
			       strlen(reason))
		reason = "";
	verdict_why(v, meaning(status, reason), "%u%s%s", status, *reason ? " " : "", reason);
	v->gone_ms = at > 0 ? (uint64_t)at : 0;
	json_decref(doc);
}

static bool apns_renew(struct trip *t)
{
	struct keys *k = t->push->keys[PUSH_APNS];
	uint64_t now = clock_wall_ms(t->push->clock);

	if (!k || k->cred.no != t->credential)
		return k != NULL;
	/* So young and no good: the key is another one, or a clock is wrong. */
	if (credential_good(&k->cred, now) && now - k->cred.made_ms < TOKEN_LEAST_MS)
		return false;
	credential_clear(&k->cred);
	return true;
}

const struct carrier push_apns = {
	"apns",	    apns_load, apns_unload, apns_server, apns_ready,
	apns_write, apns_read, apns_renew,  V_LOCKED,
};
