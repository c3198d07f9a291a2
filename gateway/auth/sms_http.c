/* The gateway's HTTP-based SMS providers for verification codes: a generic JSON webhook, and Twilio
 * (https://www.twilio.com/docs/messaging/api/message-resource). */
#include "base/alloc.h"
#include "base/codec/json_writer.h"
#include "base/crypto/secret.h"
#include "base/os/fetch.h"
#include "base/server/conf.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/auth/sms.h"
#include "gateway/net/io.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

struct sms_http {
	struct fetch *fetch;
	const struct conf *conf;
	char *url, *secret, *bearer; /* `bearer` is the webhook's Authorization header */
};

struct sms_request {
	struct fetch_req req;
	struct sms *sms;
	struct buf body;
};

static void free_request(struct sms_request *s)
{
	secret_release(&s->body);
	free(s);
}

static enum sms_outcome classify_status(unsigned status)
{
	switch (status) {
	case 200 ... 299:
		return SMS_ACCEPTED;
	case 400:
	case 404:
	case 410:
	case 422:
		return SMS_REJECTED;
	case 428:
		return SMS_CHALLENGE;
	default:
		return SMS_RETRY;
	}
}

static void on_response(struct fetch_req *r, unsigned status, const struct buf *response,
			const char *reason)
{
	static const char *const names[] = { "accepted", "rejected", "retry", "challenge" };
	enum sms_outcome outcome = classify_status(status);
	struct sms_request *s = r->arg;
	struct sms *m = s->sms;

	metric_add_label(M_SMS, names[outcome], 1);
	/* The response body is not logged, because it may contain the phone number. */
	if (outcome == SMS_REJECTED || outcome == SMS_RETRY)
		log_event(LOG_WARN, "sms_failed", "status=%u reason=%s", status,
			  log_quote(reason ? reason : "rejected by the provider"));
	free_request(s);
	m->response = response;
	m->done(m, outcome);
}

static void send_request(struct sms_http *p, struct sms *m, struct sms_request *s)
{
	s->sms = m;
	s->req.url = p->url;
	s->req.body = s->body.data;
	s->req.body_len = s->body.len;
	s->req.timeout_ms = (uint32_t)p->conf->registration.timeout_ms;
	s->req.allow_private = p->conf->registration.allow_private_hosts;
	s->req.done = on_response;
	s->req.arg = s;
	m->request = s;
	if (fetch_send(p->fetch, &s->req)) {
		metric_add_label(M_SMS, "retry", 1);
		free_request(s);
		m->done(m, SMS_RETRY);
	}
}

static void cancel_request(void *state, struct sms *m)
{
	struct sms_request *s = m->request;

	(void)state;
	fetch_cancel(&s->req);
	free_request(s);
	m->request = NULL;
}

static void close_provider(void *state)
{
	struct sms_http *p = state;

	if (p->secret)
		explicit_bzero(p->secret, strlen(p->secret));
	if (p->bearer)
		explicit_bzero(p->bearer, strlen(p->bearer));
	fetch_close(p->fetch);
	free(p->secret);
	free(p->bearer);
	free(p->url);
	free(p);
}

static int open_provider(struct io_context *io, const struct conf *c, struct sms_http **out,
			 struct err *e)
{
	struct buf b = BUF_INIT;
	struct fetch *fetch = NULL;
	struct sms_http *p;
	int rv = 0;

	if (*c->registration.secret) {
		rv = secret_read(c->registration.secret, &b, e);
		while (!rv && b.len && isspace(b.data[b.len - 1]))
			b.len--;
		buf_u8(&b, 0);
		if (!rv && strpbrk((const char *)b.data, "\r\n"))
			rv = err_set(e, ERR_FORMAT,
				     "cannot use %s: the file has more than one line",
				     c->registration.secret);
	}
	if (!rv)
		rv = fetch_open(&fetch, io->loop, e);
	if (!rv) {
		p = xcalloc(1, sizeof *p);
		p->fetch = fetch;
		p->conf = c;
		p->secret = b.len ? xstrdup((const char *)b.data) : NULL;
		*out = p;
	}
	secret_release(&b);
	return rv ? err_wrap(e, "registration.secret") : 0;
}

/* ---- webhook ----------------------------------------------------------------------------- */

static int webhook_open(struct io_context *io, const struct conf *c, void **state, struct err *e)
{
	struct sms_http *p;
	int rv;

	rv = open_provider(io, c, &p, e);
	if (rv)
		return rv;
	p->url = xstrdup(c->registration.url);
	if (p->secret)
		p->bearer = xasprintf("Authorization: Bearer %s", p->secret);
	*state = p;
	return 0;
}

static void webhook_send(void *state, struct sms *m)
{
	struct sms_http *p = state;
	struct sms_request *s = xcalloc(1, sizeof *s);
	struct json_writer w = json_writer_open(&s->body);

	json_put_string(&w, "to", m->to);
	json_put_string(&w, "text", m->text);
	json_put_string(&w, "code", m->code);
	json_put_string(&w, "locale", m->locale);
	json_put_string(&w, "ref", m->ref);
	if (*m->solution)
		json_put_string(&w, "answer", m->solution);
	json_writer_close(&w);
	s->req.headers[0] = "Content-Type: application/json";
	s->req.headers[1] = p->bearer;
	send_request(p, m, s);
}

const struct sms_provider sms_webhook = {
	"webhook", webhook_open, webhook_send, cancel_request, close_provider,
};

/* ---- Twilio ----------------------------------------------------------------------------- */

static int twilio_open(struct io_context *io, const struct conf *c, void **state, struct err *e)
{
	const char *base = *c->registration.url ? c->registration.url : "https://api.twilio.com";
	struct sms_http *p;
	size_t sid;
	int rv;

	rv = open_provider(io, c, &p, e);
	if (rv)
		return rv;
	sid = p->secret ? strspn(p->secret, "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
					    "abcdefghijklmnopqrstuvwxyz0123456789") :
			  0;
	if (!sid || p->secret[sid] != ':') {
		close_provider(p);
		return err_set(
			e, ERR_CONFIG,
			"cannot use %s: expected Twilio credentials in the form ACCOUNT:TOKEN",
			c->registration.secret);
	}
	p->url = xasprintf("%.*s/2010-04-01/Accounts/%.*s/Messages.json",
			   (int)strlen(base) - (base[strlen(base) - 1] == '/'), base, (int)sid,
			   p->secret);
	*state = p;
	return 0;
}

static void put_form_field(struct buf *b, const char *name, const char *value)
{
	buf_printf(b, "%s%s=", b->len ? "&" : "", name);
	for (; *value; value++) {
		unsigned char c = (unsigned char)*value;

		if (isalnum(c) || strchr("-._~", c))
			buf_u8(b, c);
		else
			buf_printf(b, "%%%02X", c);
	}
}

static void twilio_send(void *state, struct sms *m)
{
	struct sms_http *p = state;
	struct sms_request *s = xcalloc(1, sizeof *s);
	const char *from = p->conf->registration.from;

	put_form_field(&s->body, "To", m->to);
	put_form_field(&s->body, strncmp(from, "MG", 2) ? "From" : "MessagingServiceSid", from);
	put_form_field(&s->body, "Body", m->text);
	s->req.headers[0] = "Content-Type: application/x-www-form-urlencoded";
	s->req.user = p->secret;
	send_request(p, m, s);
}

const struct sms_provider sms_twilio = {
	"twilio", twilio_open, twilio_send, cancel_request, close_provider,
};
