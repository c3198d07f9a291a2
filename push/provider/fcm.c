/* Provider for Firebase Cloud Messaging (FCM), HTTP v1 API. Requests carry an OAuth 2.0 access
 * token, which Google issues in exchange for a JWT signed with the service account's key (RFC
 * 7523, section 2.1). See firebase.google.com/docs/reference/fcm/rest/v1/projects.messages. */
#include "base/alloc.h"
#include "base/codec/json_writer.h"
#include "base/crypto/jws.h"
#include "base/crypto/secret.h"
#include "base/server/logf.h"
#include "push/provider/provider.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#define ASSERTION_LIFETIME_S 3600
#define REFRESH_MARGIN_S 300 /* refresh a token this long before it expires */
#define ACCESS_TOKEN_MAX 4096
#define SCOPE "https://www.googleapis.com/auth/firebase.messaging"
#define GRANT "urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer"

struct fcm_keys {
	struct push *push;
	struct jws_key *key;
	char *project, *key_id, *email, *token_url;
	struct credential cred;
	struct fetch_req token_request;
	bool token_pending;
	struct buf form;
};

/* ---- Service account file ---------------------------------------------------------------- */

static bool is_safe_string(const char *s)
{
	return *s && strlen(s) < 400 &&
	       strspn(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
			 "0123456789-._@:") == strlen(s);
}

/* Copies a string field. Its characters are restricted because it is later inserted into URLs
 * without escaping. */
static int read_string_field(const json_t *doc, const char *name, char **out, struct err *e)
{
	const char *s = json_string_value(json_object_get(doc, name));

	if (!s)
		return err_set(e, ERR_FORMAT, "field \"%s\" is missing or not a string", name);
	if (!is_safe_string(s))
		return err_set(e, ERR_FORMAT,
			       "field \"%s\" is empty, too long or contains invalid characters",
			       name);
	*out = xstrdup(s);
	return 0;
}

static int read_key(struct fcm_keys *k, const json_t *doc, struct err *e)
{
	const char *pem = json_string_value(json_object_get(doc, "private_key"));

	if (!pem)
		return err_set(e, ERR_FORMAT, "field \"private_key\" is missing or not a string");
	return jws_key_read(&k->key, JWS_RS256, pem, strlen(pem), e) ? err_wrap(e, "private_key") :
								       0;
}

static int read_token_url(struct fcm_keys *k, const json_t *doc, struct err *e)
{
	const char *url = json_string_value(json_object_get(doc, "token_uri"));

	if (!url)
		url = "https://oauth2.googleapis.com/token";
	if (push_url_check(k->push, url, e))
		return err_wrap(e, "token_uri");
	k->token_url = xstrdup(url);
	return 0;
}

static int read_account(struct fcm_keys *k, const struct buf *text, struct err *e)
{
	json_error_t je;
	json_t *doc = json_loadb((const char *)text->data, text->len, JSON_REJECT_DUPLICATES, &je);
	int rv = doc ? 0 : err_set(e, ERR_FORMAT, "invalid JSON at line %d", je.line);

	if (!rv)
		rv = read_string_field(doc, "project_id", &k->project, e);
	if (!rv)
		rv = read_string_field(doc, "private_key_id", &k->key_id, e);
	if (!rv)
		rv = read_string_field(doc, "client_email", &k->email, e);
	if (!rv)
		rv = read_token_url(k, doc, e);
	if (!rv)
		rv = read_key(k, doc, e);
	json_decref(doc);
	return rv;
}

static void fcm_unload(struct push *p, void *state)
{
	struct fcm_keys *k = state;

	(void)p;
	if (k->token_pending)
		fetch_cancel(&k->token_request);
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
	struct fcm_keys *k;
	int rv;

	if (!*c->push.fcm_account)
		return 0;
	if (push_url_check(p, url, e))
		return err_wrap(e, "push.fcm_url");
	rv = push_read_secret("push.fcm_account", c->push.fcm_account, &text, e);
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

/* ---- Access token ------------------------------------------------------------------------ */

/* Parses and stores the access token. It must be printable ASCII because it is sent in a header
 * (RFC 6750, section 2.1). */
static bool parse_access_token(struct fcm_keys *k, const struct buf *body)
{
	json_t *doc = json_loadb((const char *)body->data, body->len, 0, NULL);
	const char *s = json_string_value(json_object_get(doc, "access_token"));
	json_int_t lifetime_s = json_integer_value(json_object_get(doc, "expires_in"));
	bool valid = s && *s && strlen(s) <= ACCESS_TOKEN_MAX && lifetime_s > 0;
	size_t i;

	for (i = 0; valid && s[i]; i++)
		valid = s[i] > ' ' && s[i] <= '~';
	if (lifetime_s > 86400)
		lifetime_s = 86400;
	/* A short-lived token is used for half of its lifetime. */
	lifetime_s = lifetime_s > 2 * REFRESH_MARGIN_S ? lifetime_s - REFRESH_MARGIN_S :
							 (lifetime_s + 1) / 2;
	if (valid)
		credential_set(k->push, &k->cred, xasprintf("authorization: Bearer %s", s),
			       clock_wall_ms(k->push->clock), (uint64_t)lifetime_s * 1000);
	json_decref(doc);
	return valid;
}

static void on_token_response(struct fetch_req *r, unsigned status, const struct buf *body,
			      const char *reason)
{
	struct fcm_keys *k = r->arg;
	struct provider_result result = { 0 };

	k->token_pending = false;
	secret_release(&k->form);
	if (status == 200 && parse_access_token(k, body)) {
		push_unpark(k->push, &push_fcm, NULL);
		return;
	}
	/* These statuses mean that the service account was rejected (RFC 6749, section 5.2). */
	provider_result_set(&result,
			    status == 400 || status == 401 || status == 403 ? PROVIDER_AUTH_FAILED :
									      PROVIDER_UNAVAILABLE,
			    "no access token: %u", status);
	log_event(LOG_WARN, "push_auth_failed", "status=%u reason=%s", status,
		  log_quote(reason ? reason : "rejected"));
	push_unpark(k->push, &push_fcm, &result);
}

static void request_access_token(struct fcm_keys *k)
{
	struct push *p = k->push;
	uint64_t now_s = clock_wall_ms(p->clock) / 1000;
	struct buf claims = BUF_INIT;
	struct json_writer w = json_writer_open(&claims);

	json_put_string(&w, "iss", k->email);
	json_put_string(&w, "scope", SCOPE);
	json_put_string(&w, "aud", k->token_url);
	json_put_u64(&w, "iat", now_s);
	json_put_u64(&w, "exp", now_s + ASSERTION_LIFETIME_S);
	buf_puts(&k->form, "grant_type=" GRANT "&assertion=");
	jws_put(&k->form, k->key, k->key_id, json_writer_close(&w));
	buf_release(&claims);
	k->token_request = (struct fetch_req){
		.url = k->token_url,
		.headers = { "content-type: application/x-www-form-urlencoded" },
		.body = k->form.data,
		.body_len = k->form.len,
		.timeout_ms = (uint32_t)p->conf->push.timeout_ms,
		.allow_private = p->conf->push.allow_private_hosts,
		.ca = *p->conf->push.ca ? p->conf->push.ca : NULL,
		.done = on_token_response,
		.arg = k,
	};
	k->token_pending = true;
	AZ(fetch_send(p->fetch, &k->token_request));
}

static const struct credential *fcm_get_credential(struct push_request *req)
{
	struct fcm_keys *k = req->push->keys[PUSH_FCM];

	if (credential_is_valid(&k->cred, clock_wall_ms(req->push->clock)))
		return &k->cred;
	if (!k->token_pending)
		request_access_token(k);
	return NULL;
}

static bool fcm_renew(struct push_request *req)
{
	struct fcm_keys *k = req->push->keys[PUSH_FCM];

	if (k && k->cred.serial == req->credential)
		credential_clear(&k->cred);
	return k != NULL;
}

/* ---- Notifications ----------------------------------------------------------------------- */

static struct push_server *fcm_select_server(struct push *p, const struct push_endpoint *endpoint)
{
	(void)endpoint;
	return &p->google;
}

static void fcm_build_request(struct push_request *req)
{
	const struct fcm_keys *k = req->push->keys[PUSH_FCM];
	const struct push_job *job = req->job;
	struct json_writer w = json_writer_open(&req->body);
	char id[33];

	push_request_format_id(req, id);
	push_request_set_url(req, "%s/v1/projects/%s/messages:send", req->server->name, k->project);
	push_request_add_header(req, "content-type: application/json");
	json_begin_object(&w, "message");
	json_put_text(&w, "token", job->endpoint.token, job->endpoint.token_len);
	json_begin_object(&w, "data");
	json_put_string(&w, "quipu", id);
	if (job->badge != UINT32_MAX)
		json_put_format(&w, "badge", "%" PRIu32, job->badge);
	json_end(&w);
	json_begin_object(&w, "android");
	json_put_string(&w, "priority", job->urgent ? "HIGH" : "NORMAL");
	json_put_format(&w, "ttl", "%" PRIu32 "s", job->ttl_s);
	json_put_string(&w, "collapse_key", PUSH_COLLAPSE);
	json_writer_close(&w);
}

/* Returns the FCM errorCode of a response, or else the generic Google API status. */
static const char *find_error_code(const json_t *doc)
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
	int kind;
} codes[] = {
	{ "UNREGISTERED", PROVIDER_GONE },	     /* 404 */
	{ "SENDER_ID_MISMATCH", PROVIDER_REJECTED }, /* 403: registered with another project */
	{ "INVALID_ARGUMENT", PROVIDER_REJECTED },   /* 400 */
	/* 401: the project lacks a key for this platform */
	{ "THIRD_PARTY_AUTH_ERROR", PROVIDER_THROTTLED },
	{ "QUOTA_EXCEEDED", PROVIDER_UNAVAILABLE }, /* 429 */
	{ "UNAVAILABLE", PROVIDER_UNAVAILABLE },    /* 503 */
	{ "INTERNAL", PROVIDER_UNAVAILABLE },	    /* 500 */
};

static int classify_response(unsigned status, const char *code)
{
	unsigned i;

	if (status == 200)
		return PROVIDER_SENT;
	for (i = 0; i < sizeof codes / sizeof codes[0]; i++)
		if (strcmp(code, codes[i].code) == 0)
			return codes[i].kind;
	switch (status) {
	case 400:
	case 413:
		return PROVIDER_REJECTED;
	case 401:
		return PROVIDER_BAD_CREDENTIAL;
	case 403: /* the account may not send */
	case 404: /* no such project */
		return PROVIDER_AUTH_FAILED;
	default:
		return PROVIDER_UNAVAILABLE;
	}
}

static void fcm_parse_response(struct push_request *req, unsigned status, const struct buf *body,
			       struct provider_result *result)
{
	json_t *doc = json_loadb((const char *)body->data, body->len, 0, NULL);
	const char *code = find_error_code(doc);

	(void)req;
	if (strspn(code, "ABCDEFGHIJKLMNOPQRSTUVWXYZ_") != strlen(code))
		code = "";
	provider_result_set(result, classify_response(status, code), "%u%s%s", status,
			    *code ? " " : "", code);
	/* FCM recommends waiting 60 seconds if a 429 response has no Retry-After header. */
	if (status == 429 && !result->retry_after_ms)
		result->retry_ms = 60000;
	json_decref(doc);
}

const struct push_provider push_fcm = {
	"fcm",
	fcm_load,
	fcm_unload,
	fcm_select_server,
	fcm_get_credential,
	fcm_build_request,
	fcm_parse_response,
	fcm_renew,
	PROVIDER_AUTH_FAILED,
};
