/* Kafka sessions: framing, SASL PLAIN (RFC 4616) and the dispatch of requests.
 *
 * The auditor's credential is checked again before each request, and once a second, so a
 * revocation also ends long polls and idle connections. */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "base/server/conf.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/runtime/subsystem.h"
#include "gateway/auth/auditor.h"
#include "gateway/kafka/group.h"
#include "gateway/kafka/quota.h"
#include "gateway/kafka/server.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SWEEP_MS 1000
#define FRAME_PREFIX 4 /* the length that precedes each request and response */
#define MECHANISM "PLAIN"
#define WARN_INTERVAL_MS 60000 /* between warnings about one API */
#define LOGGED_CLIENT_ID_SIZE 65

/* In the order of kafka_apis[]. */
static kafka_handler *const handlers[] = {
#define STRUCT(...)
#define API(key, api, ...) kafka_##api,
#include "gateway/kafka/protocol/messages.tbl"
};

struct kafka_server {
	struct kafka_env env;
	struct kafka_quotas *quotas;
	struct list sessions;
	uint64_t timer_ms; /* no request's timer is due before this time */
	uint64_t sweep_ms;
	/* The time of the next warning about each API, or about unknown ones. Anonymous clients
	 * have their own, so that they cannot suppress the warnings about auditors. */
	uint64_t warn_ms[2][KAFKA_APIS + 1];
};

enum sasl_state {
	SASL_HANDSHAKE,	   /* waiting for SaslHandshake */
	SASL_BARE_TOKEN,   /* after version 0, the token comes in a frame without a header */
	SASL_AUTHENTICATE, /* after version 1, it comes in SaslAuthenticate */
	SASL_DONE,
};

struct kafka_session {
	struct kafka_request request; /* its `out` holds the response until that is sent */
	struct kafka_server *server;
	struct list link;
	void (*wake)(void *arg);
	void *arg;
	char *host;

	struct buf in;
	size_t consumed; /* bytes of `in` that were parsed */
	size_t sent;	 /* bytes of request.out */
	struct kafka_header header;
	struct cursor body; /* the rest of the request */
	unsigned api_index; /* in kafka_apis[], or KAFKA_APIS for an unknown API */
	bool in_progress;   /* the request has not ended */
	bool dispatched;    /* its handler has been called */
	bool closing;
	size_t held;	      /* bytes that the handler has buffered */
	uint64_t deadline_ms; /* for the client's next step */
	uint64_t timer_ms;
	kafka_handler *timer;

	enum sasl_state sasl;
	unsigned anonymous_requests;
	struct auditor_check check;
	bool checking;
	struct kafka_quota *quota; /* NULL before SASL_DONE */
};

static struct kafka_session *session_of(struct kafka_request *r)
{
	return container_of(r, struct kafka_session, request);
}

static uint64_t now_ms_of(const struct kafka_session *s)
{
	return clock_ms(s->server->env.clock);
}

/* ---- Ending requests ---------------------------------------------------------------------- */

static void end_request(struct kafka_session *s)
{
	if (s->in_progress)
		kafka_quota_end_request(&s->request);
	s->in_progress = false;
	s->held = 0;
	s->timer = NULL;
	s->request.cancel = NULL;
	kafka_pool_release(&s->request.pool);
	if (s->consumed == s->in.len) {
		buf_release(&s->in);
		s->consumed = 0;
	}
}

static void cancel_request(struct kafka_session *s)
{
	auditor_check_cancel(&s->check);
	s->checking = false;
	if (s->request.cancel)
		s->request.cancel(&s->request);
	end_request(s);
	buf_release(&s->request.out);
}

static void close_session(struct kafka_session *s, const char *reason)
{
	log_event(LOG_DEBUG, "kafka_connection_closed", "client=%s reason=%s", s->host, reason);
	metric_add_label(M_KAFKA_CONNECTIONS_CLOSED, reason, 1);
	cancel_request(s);
	s->closing = true;
	s->wake(s->arg);
}

void kafka_respond(struct kafka_request *r)
{
	struct kafka_session *s = session_of(r);

	AN(s->in_progress);
	if (r->api) /* a bare token has an empty response */
		kafka_encode(&r->out, r->api, r->version, KAFKA_RESPONSE, &r->res);
	put_be32(r->out.data, (uint32_t)(r->out.len - FRAME_PREFIX));
	metric_add(M_KAFKA_BYTES_OUT, r->out.len);
	end_request(s);
	if (s->sasl == SASL_DONE)
		s->deadline_ms = now_ms_of(s) + KAFKA_SEND_MS;
	s->wake(s->arg);
}

void kafka_reject(struct kafka_request *r, const char *reason)
{
	r->cancel = NULL;
	close_session(session_of(r), reason);
}

void kafka_warn_unsupported(struct kafka_request *r, bool only_version)
{
	struct kafka_session *s = session_of(r);
	uint64_t *warn_ms = &s->server->warn_ms[s->sasl == SASL_DONE][s->api_index];
	struct cursor id = cursor_of(r->client_id.p, r->client_id.len);
	char client_id[LOGGED_CLIENT_ID_SIZE], supported[16] = "none";

	if (now_ms_of(s) < *warn_ms)
		return;
	*warn_ms = now_ms_of(s) + WARN_INTERVAL_MS;
	cursor_printable(&id, client_id, sizeof client_id);
	if (only_version)
		snprintf(supported, sizeof supported, "%d-%d", r->api->min_version,
			 r->api->max_version);
	log_event(LOG_WARN, "kafka_request_unsupported",
		  "client=%s client_id=%s api=%s api_key=%d version=%d supported=%s", s->host,
		  log_quote(client_id), r->api ? r->api->name : "unknown", s->header.key,
		  s->header.version, supported);
}

void *kafka_alloc(struct kafka_request *r, size_t size)
{
	kafka_hold(r, 0); /* reports the size of the pool */
	return kafka_pool_alloc(&r->pool, size);
}

struct kafka_str kafka_copy(struct kafka_request *r, struct kafka_str s)
{
	return (struct kafka_str){ s.len ? memcpy(kafka_alloc(r, s.len), s.p, s.len) : "", s.len };
}

void kafka_set_timer(struct kafka_request *r, uint64_t due_ms, kafka_handler *handler)
{
	struct kafka_session *s = session_of(r);

	s->timer = handler;
	s->timer_ms = due_ms;
	s->server->timer_ms = min_u64(s->server->timer_ms, due_ms);
}

void kafka_hold(struct kafka_request *r, size_t bytes)
{
	struct kafka_session *s = session_of(r);

	s->held += bytes;
	s->wake(s->arg);
}

static void call_handler(struct kafka_session *s)
{
	struct kafka_request *r = &s->request;

	if (!kafka_decode(s->body, r->api, r->version, KAFKA_REQUEST, &r->req, &r->pool)) {
		kafka_reject(r, "malformed");
		return;
	}
	kafka_hold(r, 0); /* reports the size of the pool */
	handlers[s->api_index](r);
}

/* Calls the handler, as soon as the request rate allows it. */
static void dispatch(struct kafka_request *r)
{
	if (!kafka_admit(r, dispatch))
		return;
	kafka_charge(r, KAFKA_COST_STEP + r->client_id.len + cursor_left(&session_of(r)->body));
	call_handler(session_of(r));
}

/* ---- Authentication ----------------------------------------------------------------------- */

static void on_rechecked(struct auditor_check *check, enum auditor_verdict verdict)
{
	struct kafka_session *s = check->arg;

	s->checking = false;
	if (verdict == AUDITOR_DENIED) {
		close_session(s, "revoked");
	} else if (s->in_progress && verdict == AUDITOR_UNAVAILABLE) {
		close_session(s, "unavailable");
	} else if (s->in_progress && !s->dispatched) {
		s->dispatched = true;
		dispatch(&s->request);
	}
}

static void check_credential(struct kafka_session *s)
{
	if (s->checking)
		return;
	s->checking = true;
	if (auditor_check(s->server->env.auditors, &s->check) == AUDITOR_ALLOWED)
		s->check.cb(&s->check, AUDITOR_ALLOWED);
}

static void respond_to_token(struct kafka_session *s, enum kafka_error error, const char *message)
{
	struct kafka_request *r = &s->request;

	if (r->api) {
		r->res.sasl_authenticate.error_code = error;
		r->res.sasl_authenticate.error_message = kafka_text(message);
	} else if (error) {
		/* The exchange of bare tokens has no way to report an error. */
		kafka_reject(r, "unauthenticated");
		return;
	}
	s->closing = error != KAFKA_NONE;
	kafka_respond(r);
}

/* Clients treat a failed authentication as final, so temporary causes only close the
 * connection. */
static void on_authenticated(struct auditor_check *check, enum auditor_verdict verdict)
{
	struct kafka_session *s = check->arg;

	s->checking = false;
	if (verdict == AUDITOR_UNAVAILABLE) {
		close_session(s, "unavailable");
	} else if (verdict == AUDITOR_DENIED) {
		metric_add(M_KAFKA_AUTH_FAILURES, 1);
		respond_to_token(s, KAFKA_SASL_AUTHENTICATION_FAILED,
				 "the auditor credential is wrong, expired or revoked");
	} else if (!(s->quota = kafka_quota_acquire(s->server->quotas, &check->auditor))) {
		close_session(s, "too_many_connections");
	} else {
		log_event(LOG_INFO, "kafka_authenticated", "auditor=%s client=%s",
			  check->auditor.name, s->host);
		s->sasl = SASL_DONE;
		check->cb = on_rechecked;
		respond_to_token(s, KAFKA_NONE, NULL);
	}
}

/* Removes the text up to the first NUL, and that NUL, from `token`. Returns null without one. */
static struct kafka_str take_field(struct kafka_str *token)
{
	const char *end = token->len ? memchr(token->p, 0, token->len) : NULL;
	struct kafka_str field = { 0 };

	if (end) {
		field = (struct kafka_str){ token->p, (size_t)(end - token->p) };
		*token = (struct kafka_str){ end + 1, token->len - field.len - 1 };
	}
	return field;
}

/* A token is "authzid NUL name NUL secret". An auditor cannot act as another one. */
static void authenticate(struct kafka_session *s, struct kafka_str token)
{
	struct kafka_str act_as = take_field(&token), name = take_field(&token);

	if (!name.p ||
	    (act_as.len && (act_as.len != name.len || memcmp(act_as.p, name.p, name.len) != 0))) {
		respond_to_token(s, KAFKA_SASL_AUTHENTICATION_FAILED,
				 "the SASL PLAIN token is malformed");
		return;
	}
	auditor_init(&s->check.auditor, name.p, name.len, token.p, token.len);
	explicit_bzero(s->in.data, s->consumed);
	check_credential(s);
}

void kafka_sasl_authenticate(struct kafka_request *r)
{
	struct kafka_session *s = session_of(r);

	if (s->sasl == SASL_AUTHENTICATE)
		authenticate(s, r->req.sasl_authenticate.token);
	else
		respond_to_token(s, KAFKA_ILLEGAL_SASL_STATE,
				 "SaslAuthenticate must follow SaslHandshake");
}

void kafka_sasl_handshake(struct kafka_request *r)
{
	struct kafka_session *s = session_of(r);
	enum kafka_error error = KAFKA_NONE;

	if (s->sasl != SASL_HANDSHAKE)
		error = KAFKA_ILLEGAL_SASL_STATE;
	else if (!kafka_str_is(r->req.sasl_handshake.mechanism, MECHANISM))
		error = KAFKA_UNSUPPORTED_SASL_MECHANISM;
	else
		s->sasl = r->version ? SASL_AUTHENTICATE : SASL_BARE_TOKEN;
	r->res.sasl_handshake.error_code = error;
	KAFKA_NEW(r, r->res.sasl_handshake.mechanisms, 1)->name = kafka_text(MECHANISM);
	s->closing = error != KAFKA_NONE;
	kafka_respond(r);
}

/* ---- Starting requests -------------------------------------------------------------------- */

static bool is_anonymous(const struct kafka_api *api)
{
	return api == &kafka_api_versions_api || api == &kafka_sasl_handshake_api ||
	       api == &kafka_sasl_authenticate_api;
}

/* Sets r->api and r->version. Returns false if the layout of the response is unknown. */
static bool select_api(struct kafka_session *s)
{
	struct kafka_request *r = &s->request;

	for (s->api_index = 0; s->api_index < KAFKA_APIS; s->api_index++)
		if (kafka_apis[s->api_index]->key == s->header.key)
			break;
	if (s->api_index == KAFKA_APIS)
		return false;
	r->api = kafka_apis[s->api_index];
	r->version = s->header.version;
	/* A client sends its newest version of ApiVersions first, and selects another one from a
	 * response in version 0 (KIP-511). */
	if (r->api == &kafka_api_versions_api && r->version > r->api->max_version) {
		r->version = 0;
		r->res.api_versions.error_code = KAFKA_UNSUPPORTED_VERSION;
	}
	return r->version >= 0 && r->version <= r->api->max_version;
}

static void start_request(struct kafka_session *s)
{
	struct kafka_request *r = &s->request;
	bool valid = kafka_decode_header(&s->body, &s->header);

	put_be32(buf_extend(&r->out, 4), (uint32_t)s->header.correlation_id);
	r->client_id = s->header.client_id.p ? s->header.client_id : kafka_text("");
	metric_add(M_KAFKA_REQUESTS, 1);
	if (!valid) {
		kafka_reject(r, "malformed");
	} else if (!select_api(s)) {
		kafka_warn_unsupported(r, r->api != NULL);
		kafka_reject(r, "unsupported");
	} else if (s->sasl == SASL_DONE) {
		s->dispatched = false;
		check_credential(s);
	} else if (is_anonymous(r->api) && ++s->anonymous_requests <= KAFKA_ANONYMOUS_REQUESTS) {
		/* Without that limit, unread responses could fill the socket's send buffer. */
		call_handler(s);
	} else {
		kafka_reject(r, "unauthenticated");
	}
}

static bool is_too_large(const struct kafka_session *s, uint32_t len)
{
	return len > (s->sasl == SASL_DONE ? KAFKA_REQUEST_MAX : KAFKA_ANONYMOUS_REQUEST_MAX);
}

void kafka_session_run(struct kafka_session *s)
{
	struct kafka_request *r = &s->request;
	const uint8_t *frame = s->in.data + s->consumed;
	uint32_t len = get_be32(frame);

	AN(kafka_session_state(s) == KAFKA_SESSION_RUN);
	if (is_too_large(s, len)) {
		close_session(s, "too_large");
		return;
	}
	*r = (struct kafka_request){ .env = &s->server->env,
				     .client_host = s->host,
				     .principal = s->check.auditor.name,
				     .quota = s->quota };
	buf_extend(&r->out, FRAME_PREFIX);
	s->body = cursor_of(frame + FRAME_PREFIX, len);
	s->consumed += FRAME_PREFIX + len;
	s->in_progress = s->dispatched = true;
	s->sent = 0;
	if (s->sasl == SASL_BARE_TOKEN)
		authenticate(s, (struct kafka_str){ (const char *)s->body.p, len });
	else
		start_request(s);
}

/* ---- Sessions ----------------------------------------------------------------------------- */

enum kafka_session_state kafka_session_state(const struct kafka_session *s)
{
	size_t unread = s->in.len - s->consumed;
	uint32_t len;

	if (s->in_progress)
		return KAFKA_SESSION_WAIT;
	if (s->request.out.len)
		return KAFKA_SESSION_WRITE;
	if (s->closing)
		return KAFKA_SESSION_CLOSE;
	if (unread < FRAME_PREFIX)
		return KAFKA_SESSION_READ;
	len = get_be32(s->in.data + s->consumed);
	return is_too_large(s, len) || len <= unread - FRAME_PREFIX ? KAFKA_SESSION_RUN :
								      KAFKA_SESSION_READ;
}

struct buf *kafka_session_input(struct kafka_session *s)
{
	AN(!s->in_progress);
	if (s->consumed)
		buf_consume(&s->in, s->consumed);
	s->consumed = 0;
	return &s->in;
}

struct cursor kafka_session_output(const struct kafka_session *s)
{
	return cursor_of(s->request.out.data + s->sent, s->request.out.len - s->sent);
}

void kafka_session_sent(struct kafka_session *s, size_t n)
{
	s->sent += n;
	if (s->sent < s->request.out.len)
		return;
	buf_release(&s->request.out);
	if (s->sasl == SASL_DONE)
		s->deadline_ms = now_ms_of(s) + KAFKA_IDLE_MS;
}

bool kafka_session_is_authenticated(const struct kafka_session *s)
{
	return s->sasl == SASL_DONE;
}

size_t kafka_session_buffered(const struct kafka_session *s)
{
	return s->in.cap + s->held + s->request.pool.bytes + s->request.out.cap;
}

struct kafka_session *kafka_session_new(struct kafka_server *server, const char *host,
					void (*wake)(void *arg), void *arg)
{
	struct kafka_session *s = xcalloc(1, sizeof *s);

	s->server = server;
	s->wake = wake;
	s->arg = arg;
	s->host = xstrdup(host);
	s->deadline_ms = now_ms_of(s) + KAFKA_AUTHENTICATE_MS;
	s->check.cb = on_authenticated;
	s->check.arg = s;
	list_append(&server->sessions, &s->link);
	return s;
}

void kafka_session_free(struct kafka_session *s)
{
	cancel_request(s);
	kafka_quota_release(s->quota);
	list_remove(&s->link);
	buf_release(&s->in);
	free(s->host);
	free(s);
}

/* ---- The server --------------------------------------------------------------------------- */

static void sweep_sessions(void *arg, uint64_t now_ms)
{
	struct kafka_server *server = arg;

	if (now_ms < server->sweep_ms)
		return;
	server->sweep_ms = now_ms + SWEEP_MS;
	LIST_FOREACH(it, &server->sessions) {
		struct kafka_session *s = container_of(it, struct kafka_session, link);
		bool serving = s->sasl == SASL_DONE && s->in_progress;

		if (kafka_session_state(s) == KAFKA_SESSION_CLOSE)
			continue;
		if (!serving && now_ms >= s->deadline_ms)
			close_session(s, "timeout");
		else if (s->sasl == SASL_DONE)
			check_credential(s);
	}
}

static uint64_t next_timer_ms(void *arg)
{
	const struct kafka_server *server = arg;

	return server->timer_ms;
}

static void run_timers(void *arg, uint64_t now_ms)
{
	struct kafka_server *server = arg;

	if (now_ms < server->timer_ms)
		return;
	server->timer_ms = UINT64_MAX;
	LIST_FOREACH(it, &server->sessions) {
		struct kafka_session *s = container_of(it, struct kafka_session, link);
		kafka_handler *handler = s->timer;

		if (handler && s->timer_ms > now_ms) {
			server->timer_ms = min_u64(server->timer_ms, s->timer_ms);
		} else if (handler) {
			s->timer = NULL;
			handler(&s->request);
		}
	}
}

static const struct subsystem_ops server_ops = {
	.tick = sweep_sessions,
	.deadline_ms = next_timer_ms,
	.timer = run_timers,
};

struct kafka_server *kafka_server_new(const struct kafka_env *env)
{
	struct kafka_server *server = xcalloc(1, sizeof *server);

	server->env = *env;
	server->quotas = kafka_quotas_new(&server->env);
	server->env.fetcher = kafka_fetcher_new(&server->env);
	server->env.groups = kafka_groups_new(&server->env);
	server->timer_ms = UINT64_MAX;
	list_init(&server->sessions);
	node_register(env->node, &server_ops, server);
	return server;
}

void kafka_server_free(struct kafka_server *server)
{
	if (!server)
		return;
	AN(list_empty(&server->sessions));
	node_unregister(server->env.node, server);
	kafka_groups_free(server->env.groups);
	kafka_fetcher_free(server->env.fetcher);
	kafka_quotas_free(server->quotas);
	free(server);
}
