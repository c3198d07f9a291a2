/* Google: FCM HTTP v1.  Who we are says an access token, which Google gives for an
 * assertion that the service account's key has signed (RFC 7523, 2.1).
 * firebase.google.com/docs/reference/fcm/rest/v1/projects.messages and ErrorCode. */
#include "base/alloc.h"
#include "base/logf.h"
#include "base/crypto/secret.h"
#include "push/provider/provider.h"
#include "base/crypto/jws.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#define ASSERTION_S 3600
#define EARLY_S 300 /* a token is not used in its last minutes */
#define ACCESS_MAX 4096
#define SCOPE "https://www.googleapis.com/auth/firebase.messaging"
#define GRANT "urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer"

struct keys {
	struct push *push;
	struct jws_key *key;
	char *project, *key_id, *email, *token_url;
	struct credential cred;
	struct fetch_req asking;
	bool asks;
	struct buf form;
};

/* ---- the service account's file ------------------------------------------------------- */

static bool plain(const char *s)
{
	return *s && strlen(s) < 400 &&
	       strspn(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
			 "0123456789-._@:") == strlen(s);
}

/* A member that goes into JSON and URLs as it is. */
static int member(const json_t *doc, const char *name, char **out, struct err *e)
{
	const char *s = json_string_value(json_object_get(doc, name));

	if (!s)
		return err_set(e, ERR_FORMAT, "no text \"%s\"", name);
	if (!plain(s))
		return err_set(e, ERR_FORMAT, "\"%s\" has letters that it cannot have", name);
	*out = xstrdup(s);
	return 0;
}

static int read_key(struct keys *k, const json_t *doc, struct err *e)
{
	const char *pem = json_string_value(json_object_get(doc, "private_key"));

	if (!pem)
		return err_set(e, ERR_FORMAT, "no text \"private_key\"");
	return jws_key_read(&k->key, JWS_RS256, pem, strlen(pem), e) ? err_wrap(e, "private_key") :
								       0;
}

static int read_token_url(struct keys *k, const json_t *doc, struct err *e)
{
	const char *url = json_string_value(json_object_get(doc, "token_uri"));

	if (!url)
		url = "https://oauth2.googleapis.com/token";
	if (push_url_check(k->push, url, e))
		return err_wrap(e, "token_uri");
	k->token_url = xstrdup(url);
	return 0;
}

static int read_account(struct keys *k, const struct buf *text, struct err *e)
{
	json_error_t je;
	json_t *doc = json_loadb((const char *)text->data, text->len, JSON_REJECT_DUPLICATES, &je);
	int rv = doc ? 0 : err_set(e, ERR_FORMAT, "no JSON: line %d", je.line);

	if (!rv)
		rv = member(doc, "project_id", &k->project, e);
	if (!rv)
		rv = member(doc, "private_key_id", &k->key_id, e);
	if (!rv)
		rv = member(doc, "client_email", &k->email, e);
	if (!rv)
		rv = read_token_url(k, doc, e);
	if (!rv)
		rv = read_key(k, doc, e);
	json_decref(doc);
	return rv;
}

static void fcm_unload(struct push *p, void *state)
{
	struct keys *k = state;

	(void)p;
	if (k->asks)
		fetch_cancel(&k->asking);
	jws_key_free(k->key);
	credential_clear(&k->cred);
	secret_release(&k->form);
	free(k->project);
	free(k->key_id);
	free(k->email);
	free(k->token_url);
	free(k);
}

static int fcm_load(struct push *p, void **out, struct err *e)
{
	const struct conf *c = p->conf;
	const char *url = *c->push.fcm_url ? c->push.fcm_url : "https://fcm.googleapis.com";
	struct buf text = BUF_INIT;
	struct keys *k;
	int rv;

	if (!*c->push.fcm_account)
		return 0;
	if (push_url_check(p, url, e))
		return err_wrap(e, "push.fcm_url");
	rv = push_secret("push.fcm_account", c->push.fcm_account, &text, e);
	if (rv)
		return rv;
	k = xcalloc(1, sizeof *k);
	k->push = p;
	if (read_account(k, &text, e))
		rv = err_wrap(e, "push.fcm_account: %s", c->push.fcm_account);
	secret_release(&text);
	if (rv) {
		fcm_unload(p, k);
		return rv;
	}
	free(p->google.name);
	p->google.name = push_server_name(url);
	*out = k;
	return 0;
}

/* ---- the access token -------------------------------------------------------------------- */

/* It goes into a field of requests: RFC 6750, 2.1. */
static bool read_access(struct keys *k, const struct buf *answer)
{
	json_t *doc = json_loadb((const char *)answer->data, answer->len, 0, NULL);
	const char *s = json_string_value(json_object_get(doc, "access_token"));
	json_int_t lives = json_integer_value(json_object_get(doc, "expires_in"));
	bool good = s && *s && strlen(s) <= ACCESS_MAX && lives > 0;
	size_t i;

	for (i = 0; good && s[i]; i++)
		good = s[i] > ' ' && s[i] <= '~';
	if (lives > 86400)
		lives = 86400;
	/* One that lives no longer is used all the same, for half of its time. */
	lives = lives > 2 * EARLY_S ? lives - EARLY_S : (lives + 1) / 2;
	if (good)
		credential_set(k->push, &k->cred, xasprintf("authorization: Bearer %s", s),
			       clock_wall_ms(k->push->clock), (uint64_t)lives * 1000);
	json_decref(doc);
	return good;
}

static void on_access(struct fetch_req *r, unsigned status, const struct buf *answer,
		      const char *why)
{
	struct keys *k = r->arg;
	struct verdict v = { 0 };

	k->asks = false;
	secret_release(&k->form);
	if (status == 200 && read_access(k, answer)) {
		push_unpark(k->push, &push_fcm, NULL);
		return;
	}
	/* RFC 6749, 5.2: 400 and 401 are about who we are. */
	verdict_why(&v, status == 400 || status == 401 || status == 403 ? V_LOCKED : V_ILL,
		    "no access token: %u", status);
	log_event(LOG_WARN, "push_auth_failed", "status=%u why=%s", status,
		  log_quote(why ? why : "refused"));
	push_unpark(k->push, &push_fcm, &v);
}

static void ask(struct keys *k)
{
	struct push *p = k->push;
	uint64_t now_s = clock_wall_ms(p->clock) / 1000;
	char *header = xasprintf(",\"kid\":\"%s\"", k->key_id);
	char *claims = xasprintf("{\"iss\":\"%s\",\"scope\":\"" SCOPE "\",\"aud\":\"%s\","
				 "\"iat\":%" PRIu64 ",\"exp\":%" PRIu64 "}",
				 k->email, k->token_url, now_s, now_s + ASSERTION_S);

	buf_puts(&k->form, "grant_type=" GRANT "&assertion=");
	jws_put(&k->form, k->key, header, claims);
	free(header);
	free(claims);
	k->asking = (struct fetch_req){
		.url = k->token_url,
		.headers = { "content-type: application/x-www-form-urlencoded" },
		.body = k->form.data,
		.body_len = k->form.len,
		.timeout_ms = (uint32_t)p->conf->push.timeout_ms,
		.near = p->conf->push.allow_private_hosts,
		.ca = *p->conf->push.ca ? p->conf->push.ca : NULL,
		.done = on_access,
		.arg = k,
	};
	k->asks = true;
	AZ(fetch_send(p->fetch, &k->asking));
}

static const struct credential *fcm_ready(struct trip *t)
{
	struct keys *k = t->push->keys[PUSH_FCM];

	if (credential_good(&k->cred, clock_wall_ms(t->push->clock)))
		return &k->cred;
	if (!k->asks)
		ask(k);
	return NULL;
}

static bool fcm_renew(struct trip *t)
{
	struct keys *k = t->push->keys[PUSH_FCM];

	if (k && k->cred.no == t->credential)
		credential_clear(&k->cred);
	return k != NULL;
}

/* ---- messages ------------------------------------------------------------------------------ */

static struct server *fcm_server(struct push *p, const struct push_place *to)
{
	(void)to;
	return &p->google;
}

static void fcm_write(struct trip *t)
{
	const struct keys *k = t->push->keys[PUSH_FCM];
	const struct push_job *j = t->job;
	char id[33];

	trip_id(t, id);
	trip_url(t, "%s/v1/projects/%s/messages:send", t->server->name, k->project);
	trip_field(t, "content-type: application/json");
	buf_printf(&t->body, "{\"message\":{\"token\":\"%.*s\",\"data\":{\"quipu\":\"%s\"",
		   (int)j->place.token_len, j->place.token, id);
	if (j->badge != UINT32_MAX)
		buf_printf(&t->body, ",\"badge\":\"%" PRIu32 "\"", j->badge);
	buf_printf(&t->body,
		   "},\"android\":{\"priority\":\"%s\",\"ttl\":\"%" PRIu32 "s\","
		   "\"collapse_key\":\"" PUSH_COLLAPSE "\"}}}",
		   j->urgent ? "HIGH" : "NORMAL", j->ttl_s);
}

/* errorCode of the detail that is FCM's own; else the status of all Google answers. */
static const char *code_of(const json_t *doc)
{
	const json_t *error = json_object_get(doc, "error");
	const json_t *detail, *details = json_object_get(error, "details");
	const char *code;
	size_t i;

	json_array_foreach(details, i, detail) {
		code = json_string_value(json_object_get(detail, "errorCode"));
		if (code)
			return code;
	}
	code = json_string_value(json_object_get(error, "status"));
	return code ? code : "";
}

static const struct {
	const char *code;
	int is;
} codes[] = {
	{ "UNREGISTERED", V_GONE },	       /* 404 */
	{ "SENDER_ID_MISMATCH", V_REFUSED },   /* 403: registered with another project */
	{ "INVALID_ARGUMENT", V_REFUSED },     /* 400 */
	{ "THIRD_PARTY_AUTH_ERROR", V_LATER }, /* 401: the project lacks a key for this kind */
	{ "QUOTA_EXCEEDED", V_ILL },	       /* 429 */
	{ "UNAVAILABLE", V_ILL },	       /* 503 */
	{ "INTERNAL", V_ILL },		       /* 500 */
};

static int meaning(unsigned status, const char *code)
{
	unsigned i;

	if (status == 200)
		return V_SENT;
	for (i = 0; i < sizeof codes / sizeof codes[0]; i++)
		if (strcmp(code, codes[i].code) == 0)
			return codes[i].is;
	switch (status) {
	case 400:
	case 413:
		return V_REFUSED;
	case 401:
		return V_KEY;
	case 403: /* the account may not send */
	case 404: /* no such project */
		return V_LOCKED;
	default:
		return V_ILL;
	}
}

static void fcm_read(struct trip *t, unsigned status, const struct buf *answer, struct verdict *v)
{
	json_t *doc = json_loadb((const char *)answer->data, answer->len, 0, NULL);
	const char *code = code_of(doc);

	(void)t;
	if (strspn(code, "ABCDEFGHIJKLMNOPQRSTUVWXYZ_") != strlen(code))
		code = "";
	verdict_why(v, meaning(status, code), "%u%s%s", status, *code ? " " : "", code);
	/* "If there is no Retry-After, 60 s." */
	if (status == 429 && !v->said_ms)
		v->retry_ms = 60000;
	json_decref(doc);
}

const struct carrier push_fcm = {
	"fcm",	   fcm_load, fcm_unload, fcm_server, fcm_ready,
	fcm_write, fcm_read, fcm_renew,	 V_LOCKED,
};
