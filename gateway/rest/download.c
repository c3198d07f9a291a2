/* Downloads of media: whoever knows an object's id and has an account, or a URL that was
 * signed for it, gets the bytes.
 *
 *	GET, HEAD /v1/media/{id}    ranges, and If-None-Match, If-Match, If-Range
 *	POST /v1/media/{id}/url     {url, expires_in}
 *
 * Where there is an origin that gives them, what it has is answered by 302 to a URL that it
 * knows to be ours; HEAD, and whoever had no luck there (?here=1), are answered here.
 *
 * The bytes are ciphertext that never changes, so every cache on the way may keep them for
 * ever; its key is the path alone, without the signature.  Browsers are to save, never to
 * show them. */
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/metric.h"
#include "media/command.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/media.h"
#include "media/sendfile.h"
#include "media/range.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

static const struct limit downloads = { "downloads", 300, 100 };
static const struct limit views = { "views", 600, 50 };

#define AHEAD (1u << 20) /* read by the store where the page cache has nothing */

struct reading {
	struct media_store_call call;
	char etag[2 * SHA256_LEN + 3];
	int fd; /* of the object; -1: the store alone can read it */
	uint64_t from;
	struct buf part; /* what has come and was not sent, from `sent` on */
	size_t sent;
	struct outflow *outflow; /* of a long answer out of `fd` */
	bool calling, failed;
	bool shown; /* a picture of images.c */
};

static struct reading *reading(struct http_req *r)
{
	return r->aside;
}

static void let_go(struct http_req *r)
{
	struct media_api *api = r->state;
	struct reading *x = reading(r);
	struct media_store *s = api->service->store;

	if (x->calling)
		s->ops->cancel(s, &x->call);
	if (x->fd >= 0)
		close(x->fd);
	outflow_free(x->outflow);
	buf_release(&x->part);
	free(x);
}

void rest_no_media(struct http_req *r)
{
	http_problem(r, 404, "no-media", "This cluster takes no files", NULL);
}

void rest_store_down(struct http_req *r)
{
	r->retry_s = 5;
	http_problem(r, 503, "unavailable", "The store of files does not answer", NULL);
}

/* ---- the bytes -----------------------------------------------------------------------
 *
 * What is in the page cache is read here, straight into the answer, by a call that never
 * waits for a disk.  What is not, and all that is elsewhere, the store brings.  Long answers
 * out of a file are the kernel's work (media/sendfile.h). */

static bool on_part(struct media_store_call *c, const void *p, size_t n)
{
	struct http_req *r = c->arg;

	buf_put(&reading(r)->part, p, n);
	http_more(r);
	return false; /* one at a time: the store reads the next one meanwhile */
}

static void on_end(struct media_store_call *c, int status, const struct err *e)
{
	struct http_req *r = c->arg;

	(void)e; /* an answer that is cut short says enough */
	reading(r)->calling = false;
	reading(r)->failed = status != 0;
	http_more(r);
}

static size_t take_part(struct http_req *r, void *to, size_t n)
{
	struct media_api *api = r->state;
	struct media_store *s = api->service->store;
	struct reading *x = reading(r);

	if (n > x->part.len - x->sent)
		n = x->part.len - x->sent;
	memcpy(to, x->part.data + x->sent, n);
	x->sent += n;
	if (x->sent == x->part.len) {
		buf_clear(&x->part);
		x->sent = 0;
		if (x->calling)
			s->ops->go(s, &x->call);
	}
	return n;
}

static size_t take_cached(const struct reading *x, uint64_t at, void *to, size_t n)
{
	struct iovec iov = { to, n };
	ssize_t got = x->fd < 0 ? -1 : preadv2(x->fd, &iov, 1, (off_t)at, RWF_NOWAIT);

	return got > 0 ? (size_t)got : 0;
}

static ssize_t fill(struct http_req *r, uint64_t at, void *to, size_t n)
{
	struct media_api *api = r->state;
	struct media_store *s = api->service->store;
	struct reading *x = reading(r);
	uint64_t left = r->fill_len - at;
	size_t got = 0;

	if (x->part.len)
		got = take_part(r, to, n);
	else if (!x->calling && !x->failed)
		got = take_cached(x, x->from + at, to, left < n ? (size_t)left : n);
	metric_add(M_MEDIA_OUT, got);
	if (got || x->calling)
		return (ssize_t)got;
	if (x->failed)
		return -1;
	x->call.from = x->from + at;
	x->call.len = x->fd >= 0 && left > AHEAD ? AHEAD : left;
	x->call.part = on_part;
	x->call.done = on_end;
	x->calling = true;
	s->ops->get(s, &x->call);
	return 0;
}

static void on_flowed(void *arg)
{
	struct http_req *r = arg;
	bool gone;
	uint64_t n = outflow_went(reading(r)->outflow, &gone);

	metric_add(M_MEDIA_OUT, n);
	http_passed(r, n, gone);
}

static void flow(struct http_req *r)
{
	struct media_api *api = r->state;
	struct reading *x = reading(r);

	if (!x->outflow)
		x->outflow = outflow_new(api->service->lanes, x->fd, http_socket(r), on_flowed, r);
	outflow_go(x->outflow, x->from + r->fill_len - r->left, r->left);
}

/* ---- what is asked for ------------------------------------------------------------------ */

/* A list of strong tags, or a star (RFC 9110 13.1); weak ones match none of ours. */
static bool tagged(const char *list, const char *etag)
{
	const char *p = list;

	if (!strcmp(list, "*"))
		return true;
	while ((p = strstr(p, etag))) {
		if (p == list || p[-1] == ' ' || p[-1] == ',' || p[-1] == '/')
			return true;
		p++;
	}
	return false;
}

static enum range wanted(struct http_req *r, const struct reading *x, uint64_t *from, uint64_t *len)
{
	const char *since = http_field(r, "If-Range");

	/* A date says nothing here: there is no Last-Modified. */
	return range_of(since && strcmp(since, x->etag) ? NULL : http_field(r, "Range"),
			x->call.size, from, len);
}

/* Where the store lets people read from it, they do: the gateway has only said whether they
 * may.  Its URL is signed for a GET, and not for ever.  Who had no luck there comes back with
 * ?here=1. */
static bool sent_on(struct http_req *r)
{
	struct media_api *api = r->state;
	struct media_store *s = api->service->store;
	struct buf url = BUF_INIT;
	bool sent = !reading(r)->shown && !r->head && !http_arg(r, "here") &&
		    s->ops->url(s, r->param, (uint32_t)r->env->conf->media.url_ttl_s, &url);

	if (sent) {
		buf_u8(&url, 0);
		http_say_text(r, "Location", (char *)url.data);
		metric_add(M_MEDIA_REDIRECTS, 1);
		http_reply(r, 302, NULL);
	}
	buf_release(&url);
	return sent;
}

static void found(struct http_req *r)
{
	struct reading *x = reading(r);
	const char *none = http_field(r, "If-None-Match"), *match = http_field(r, "If-Match");
	const char *type = x->shown ? "image/webp" : "application/octet-stream";
	uint64_t from, len, size = x->call.size;
	unsigned status = 200;

	http_say(r, "ETag", "%s", x->etag);
	if (match && !tagged(match, x->etag)) {
		http_problem_status(r, ST_IF_MATCH);
		return;
	}
	if (!(none && tagged(none, x->etag)) && sent_on(r))
		return;
	http_say(r, "Accept-Ranges", "bytes");
	http_say(r, "Cache-Control", "public, max-age=31536000, immutable");
	if (none && tagged(none, x->etag)) {
		http_reply(r, 304, NULL);
		return;
	}
	switch (wanted(r, x, &from, &len)) {
	case RANGE_NONE:
		http_say(r, "Content-Range", "bytes */%" PRIu64, size);
		http_problem(r, 416, "range", "The object has no such bytes", NULL);
		return;
	case RANGE_PART:
		http_say(r, "Content-Range", "bytes %" PRIu64 "-%" PRIu64 "/%" PRIu64, from,
			 from + len - 1, size);
		status = 206;
		break;
	case RANGE_ALL:
		break;
	}
	if (!x->shown)
		http_say(r, "Content-Disposition", "attachment");
	x->from = from;
	if (x->fd >= 0 && len >= HTTP_PAST_MIN && !r->head)
		http_reply_past(r, status, type, len, flow);
	else
		http_reply_parts(r, status, type, len, fill);
}

static void on_head(struct media_store_call *c, int status, const struct err *e)
{
	struct http_req *r = c->arg;
	struct reading *x = reading(r);

	(void)e;
	x->calling = false;
	if (status) {
		if (status == ERR_NOT_FOUND)
			http_problem_status(r, ST_NOT_FOUND);
		else
			rest_store_down(r);
		return;
	}
	x->fd = c->fd;
	x->etag[0] = '"';
	hex_encode(x->etag + 1, c->digest, SHA256_LEN);
	x->etag[1 + 2 * SHA256_LEN] = '"';
	found(r);
}

static void look(struct http_req *r, bool shown)
{
	struct media_api *api = r->state;
	struct media_store *s = api->service->store;
	struct reading *x;

	if (!http_admit_transfer(r))
		return;
	x = xcalloc(1, sizeof *x);
	x->shown = shown;
	r->aside = x;
	r->drop = let_go;
	memcpy(x->call.name, r->param, MEDIA_NAME);
	x->fd = -1;
	x->call.open = true;
	x->call.done = on_head;
	x->call.arg = r;
	x->calling = true;
	s->ops->head(s, &x->call);
}

/* ---- or somebody else gives it -------------------------------------------------------------- */

/* Does the origin have it?  What the log does not say now, we give.  The URL is in r->keep. */
static bool is_there(struct http_req *r, int err, const struct result *res)
{
	struct media_api *api = r->state;
	uint32_t url_s = (uint32_t)r->env->conf->media.url_ttl_s;

	route_put(r->env->route, r->call);
	r->call = NULL;
	buf_clear(&r->keep);
	if (err || res->status || res->records_len != 1 || res->records[0] != PLACE_ORIGIN ||
	    !depot_url(api->service, r->param, url_s, &r->keep))
		return false;
	buf_u8(&r->keep, 0);
	return true;
}

/* false: there would be no URL, and nobody is asked. */
static bool ask_where(struct http_req *r, route_cb *cb)
{
	struct media_api *api = r->state;
	uint8_t key[1 + MEDIA_ID] = { MEDIA_ASK_WHERE };

	if (!depot_has_url(api->service, r->param))
		return false;
	AN(media_id(key + 1, r->param));
	rest_query(r, QUERY_MEDIA, media_home(key + 1), 0, key, sizeof key, cb);
	return true;
}

static void send_there(struct http_req *r)
{
	http_say_text(r, "Location", (char *)r->keep.data);
	http_say(r, "Cache-Control", "private, max-age=%" PRIu64,
		 r->env->conf->media.url_ttl_s / 2);
	metric_add(M_MEDIA_REDIRECTS, 1);
	http_reply(r, 302, NULL);
}

static void on_where(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (is_there(r, err, res))
		send_there(r);
	else
		look(r, false);
}

static void on_where_shown(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (is_there(r, err, res))
		send_there(r);
	else
		look(r, true);
}

static void give(struct http_req *r, bool shown)
{
	if (r->head || http_arg(r, "here") || !ask_where(r, shown ? on_where_shown : on_where))
		look(r, shown);
}

/* ---- who asks ------------------------------------------------------------------------------ */

static void url_text(struct buf *out, const char *use, const char *name, uint64_t expires_s)
{
	buf_printf(out, "quipu media %s\n%s\n%" PRIu64 "\n", use, name, expires_s);
}

void rest_sign_url(struct http_req *r, const char *use, const char *name, uint64_t until_s,
		   struct buf *out)
{
	struct buf text = BUF_INIT;

	url_text(&text, use, name, until_s);
	buf_printf(out, "expires=%" PRIu64 "&sig=", until_s);
	token_sign_text(r->env->keys, text.data, text.len, out);
	buf_release(&text);
}

bool rest_url_signed(struct http_req *r, const char *use)
{
	const char *sig = http_arg(r, "sig");
	uint64_t until = 0, now_s = http_wall_ms(r) / 1000;
	struct buf text = BUF_INIT;
	bool bad = false, good;

	http_arg_u64(r, "expires", (1ull << 53) - 1, &until, &bad);
	url_text(&text, use, r->param, until);
	good = !bad && sig && token_text_ok(r->env->keys, text.data, text.len, sig);
	buf_release(&text);
	if (!good)
		http_problem(r, 403, "url-signature", "The URL was not signed here", NULL);
	else if (until < now_s)
		http_problem(r, 403, "url-expired", "The URL has expired", NULL);
	return !r->status;
}

static bool named(struct http_req *r)
{
	struct media_api *api = r->state;
	uint8_t id[MEDIA_ID];

	if (!api->service)
		rest_no_media(r);
	else if (strlen(r->param) != MEDIA_NAME - 1 || !media_id(id, r->param))
		http_problem_status(r, ST_NOT_FOUND);
	return !r->status;
}

static void own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		give(r, false);
}

void rest_object(struct http_req *r)
{
	if (http_arg(r, "sig")) {
		if (named(r) && rest_url_signed(r, "url"))
			give(r, false);
	} else if (http_bearer(r) && named(r) && rest_limit(r, &downloads, &r->claims.account, 8)) {
		rest_own(r, own);
	}
}

/* Its id says that it was made here, of what somebody else had sent. */
void rest_shown(struct http_req *r)
{
	uint8_t id[MEDIA_ID];

	if (!named(r))
		return;
	if (!media_id(id, r->param) || !media_is_shown(id))
		http_problem_status(r, ST_NOT_FOUND);
	else if (rest_limit_address(r, &views))
		give(r, true);
}

static void say_url(struct http_req *r, bool there)
{
	struct media_api *api = r->state;
	uint64_t ttl_s = r->env->conf->media.url_ttl_s, until = http_wall_ms(r) / 1000 + ttl_s;
	struct media_store *s = api->service->store;

	buf_puts(&r->reply, "{\"url\":\"");
	if (there) {
		buf_puts(&r->reply, (char *)r->keep.data);
	} else if (!s->ops->url(s, r->param, (uint32_t)ttl_s, &r->reply)) {
		buf_printf(&r->reply, "/v1/media/%s?", r->param);
		rest_sign_url(r, "url", r->param, until, &r->reply);
	}
	buf_printf(&r->reply, "\",\"expires_in\":%" PRIu64 "}", ttl_s);
	http_reply(r, 200, "application/json");
}

static void on_url_where(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	say_url(r, is_there(r, err, res));
}

static void own_url(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res) && !ask_where(r, on_url_where))
		say_url(r, false);
}

void rest_object_url(struct http_req *r)
{
	if (named(r) && rest_limit(r, &downloads, &r->claims.account, 8))
		rest_own(r, own_url);
}
