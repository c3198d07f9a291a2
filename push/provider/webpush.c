/* Web Push (RFC 8030) to whatever service a browser has, and by the same protocol to
 * UnifiedPush.  People name these servers, so a new one gets little of us until it has
 * answered once: whoever registers a server that hangs holds up nobody else. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "push/provider/provider.h"
#include "base/crypto/jws.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SERVERS_MAX 256			      /* known at one time */
#define OPEN_MAX 256			      /* trips to one that has answered */
#define NEW_OPEN_MAX 4			      /* to one that has not */
#define STRANGERS_MAX (fetch_pool_size() / 2) /* to all of those together */
#define TOKEN_MS (12 * 3600000u)	      /* RFC 8292, 2: at most 24 h */
#define BODY_LEN 96			      /* of all bodies: their length says nothing */

struct keys {
	struct jws_key *key;
	uint8_t point[WEB_POINT_LEN];
	char *k; /* the same in base64url */
};

/* ---- credentials ----------------------------------------------------------------------- */

static int check_contact(const char *s, struct err *e)
{
	if ((strncmp(s, "mailto:", 7) && strncmp(s, "https://", 8)) || strpbrk(s, "\"\\ <>"))
		return err_set(e, ERR_CONFIG,
			       "push.web_contact: mailto:ADDRESS or an https "
			       "URL, by which push services find who runs this");
	return 0;
}

static void web_unload(struct push *p, void *state)
{
	struct keys *k = state;

	(void)p;
	jws_key_free(k->key);
	free(k->k);
	free(k);
}

static int web_load(struct push *p, void **out, struct err *e)
{
	const struct conf *c = p->conf;
	struct buf pem = BUF_INIT, text = BUF_INIT;
	struct keys *k;
	int rv;

	if (!*c->push.web_key)
		return 0;
	rv = check_contact(c->push.web_contact, e);
	if (!rv)
		rv = push_secret("push.web_key", c->push.web_key, &pem, e);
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
	k->k = (char *)text.data;
	*out = k;
	return 0;
}

bool push_web_key(const struct push *p, uint8_t out[65])
{
	const struct keys *k = p->keys[PUSH_WEB];

	if (k)
		memcpy(out, k->point, WEB_POINT_LEN);
	return k != NULL;
}

/* RFC 8292: for one origin, as it is written there. */
static const struct credential *web_ready(struct trip *t)
{
	struct push *p = t->push;
	const struct keys *k = p->keys[PUSH_WEB];
	struct credential *c = &t->server->cred;
	uint64_t now = clock_wall_ms(p->clock);
	struct buf b = BUF_INIT;
	char *claims;

	if (credential_good(c, now))
		return c;
	/* It is renewed when half of its time is left. */
	claims = xasprintf("{\"aud\":\"%s\",\"exp\":%" PRIu64 ",\"sub\":\"%s\"}", t->server->name,
			   (now + TOKEN_MS) / 1000, p->conf->push.web_contact);
	buf_puts(&b, "authorization: vapid t=");
	jws_put(&b, k->key, "", claims);
	free(claims);
	buf_printf(&b, ",k=%s", k->k);
	buf_u8(&b, 0);
	credential_set(p, c, (char *)b.data, now, TOKEN_MS / 2);
	return c;
}

static bool web_renew(struct trip *t)
{
	struct credential *c = &t->server->cred;

	if (c->no == t->credential)
		credential_clear(c);
	return t->push->keys[PUSH_WEB] != NULL;
}

/* ---- servers ----------------------------------------------------------------------------- */

/* The one that nobody used for longest makes room; false: all are in use. */
static bool forget_one(struct push *p)
{
	struct map_slot *oldest = NULL;

	MAP_FOREACH(slot, &p->web) {
		const struct server *s = slot->val;

		if (!s->open && (!oldest || s->used_ms < ((struct server *)oldest->val)->used_ms))
			oldest = slot;
	}
	if (oldest) {
		struct server *s = map_del(&p->web, oldest->key);

		credential_clear(&s->cred);
		free(s->name);
		free(s);
	}
	return oldest != NULL;
}

static struct server *web_server(struct push *p, const struct push_place *to)
{
	size_t n = push_url_origin(to->token, to->token_len);
	uint64_t key = xxh3(to->token, n);
	struct server *s = map_get(&p->web, key);

	if (!s) {
		if (p->web.len >= SERVERS_MAX && !forget_one(p))
			return NULL;
		s = xcalloc(1, sizeof *s);
		s->name = xasprintf("%.*s", (int)n, to->token);
		map_put(&p->web, key, s);
	}
	/* Another one of the same hash: it waits until this one is forgotten. */
	if (strlen(s->name) != n || memcmp(s->name, to->token, n))
		return NULL;
	if (s->open >= (s->proven ? OPEN_MAX : NEW_OPEN_MAX) ||
	    (!s->proven && p->n_strangers >= STRANGERS_MAX))
		return NULL;
	s->used_ms = clock_ms(p->clock);
	return s;
}

/* ---- messages ------------------------------------------------------------------------------ */

static void put_body(struct trip *t)
{
	const struct push_job *j = t->job;
	struct rand *rand = t->push->rand;
	uint8_t scalar[32], salt[WEB_SALT_LEN];
	char text[BODY_LEN], id[33];
	int n;

	trip_id(t, id);
	n = j->badge == UINT32_MAX ?
		    snprintf(text, sizeof text, "{\"quipu\":\"%s\"}", id) :
		    snprintf(text, sizeof text, "{\"quipu\":\"%s\",\"badge\":%" PRIu32 "}", id,
			     j->badge);
	rand_fill(rand, salt, sizeof salt);
	do
		rand_fill(rand, scalar, sizeof scalar);
	while (!web_seal(&t->body, j->place.p256dh, j->place.auth, scalar, salt, text, (size_t)n,
			 sizeof text - (size_t)n));
	explicit_bzero(scalar, sizeof scalar);
}

static void web_write(struct trip *t)
{
	const struct push_job *j = t->job;

	trip_url(t, "%.*s", (int)j->place.token_len, j->place.token);
	trip_field(t, "content-type: application/octet-stream");
	trip_field(t, "content-encoding: aes128gcm");
	trip_field(t, "ttl: %" PRIu32, j->ttl_s);
	trip_field(t, "urgency: %s", j->urgent ? "high" : "low");
	trip_field(t, "topic: " PUSH_COLLAPSE);
	put_body(t);
}

static int meaning(unsigned status)
{
	switch (status) {
	case 200 ... 299:
		return V_SENT;
	case 401:
	case 403:
		return V_KEY;
	case 404:
	case 410:
		return V_GONE;
	/* Of this subscription: many people share a server, and nobody may silence it
	 * for the others. */
	case 429:
		return V_LATER;
	case 500 ... 599:
		return V_ILL;
	default:
		return V_REFUSED;
	}
}

static void web_read(struct trip *t, unsigned status, const struct buf *answer, struct verdict *v)
{
	(void)t;
	(void)answer;
	verdict_why(v, meaning(status), "%u", status);
}

/* Refused with a new token too: it subscribed with another key than ours. */
const struct carrier push_web = {
	"web",	   web_load, web_unload, web_server, web_ready,
	web_write, web_read, web_renew,	 V_REFUSED,
};
