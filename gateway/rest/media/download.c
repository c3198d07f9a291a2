/* Media downloads. A client needs the object's ID and either an access token or a signed URL.
 * Public images need only the ID.
 *
 *   GET, HEAD /v1/media/{id}      Supports Range, If-Range, If-Match and If-None-Match.
 *   POST      /v1/media/{id}/url  Returns a signed URL as {url, expires_in}.
 *
 * If the CDN or the object store can serve the object, GET redirects to a signed URL there. The
 * gateway itself serves HEAD requests, and requests with ?direct=1, which clients use when the
 * redirect has failed.
 *
 * Objects are immutable, so caches may keep them indefinitely. Attachments are ciphertext, and
 * browsers are instructed to save rather than display them. */
#include "base/codec/hex.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/rest/media/media.h"
#include "gateway/rest/rest.h"
#include "media/metadata/command.h"
#include "media/transfer/range.h"
#include "media/transfer/sendfile.h"

#include <inttypes.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

static const struct rate_limit download_limit = { "downloads", 300, 100 };
static const struct rate_limit image_view_limit = { "views", 600, 50 };

#define READ_AHEAD (1u << 20) /* bytes read from the store after a page cache miss */

struct download {
	struct media_store_call call;
	char etag[2 * SHA256_LEN + 3];
	int fd;		    /* the object's file, or -1 if it is not local */
	uint64_t from, len; /* the range that the response carries */
	struct buf part;    /* data from the store; unsent from offset `sent` on */
	size_t sent;
	struct sendfile_job *sendfile; /* for large responses from `fd` */
	bool in_flight, failed;
	bool is_public; /* a public image (images.c) */
};

static struct download *download_of(struct http_req *r)
{
	return HTTP_STATE(r, download);
}

static void release_download(struct http_req *r)
{
	struct media_api *api = r->context;
	struct download *d = download_of(r);
	struct media_store *s = api->service->store;

	if (d->in_flight)
		s->ops->cancel(s, &d->call);
	if (d->fd >= 0)
		close(d->fd);
	sendfile_job_free(d->sendfile);
	buf_release(&d->part);
}

void rest_media_disabled(struct http_req *r)
{
	http_problem(r, 404, "no-media", "Media is disabled on this cluster",
		     conf_has_role(r->env->conf, ROLE_MEDIA) ?
			     NULL :
			     "the request reached a process without the media role");
}

void rest_store_unavailable(struct http_req *r)
{
	r->retry_s = 5;
	http_problem(r, 503, "unavailable", "The media store is unavailable", NULL);
}

/* The response body comes from one of three sources. Data in the page cache is read on the
 * event loop with RWF_NOWAIT. Other data is read asynchronously by the store. Large local files
 * are sent with sendfile (media/transfer/sendfile.h). */

static bool on_part(struct media_store_call *c, const void *p, size_t n)
{
	struct http_req *r = c->arg;

	buf_put(&download_of(r)->part, p, n);
	http_stream_resume(r);
	return false; /* pause delivery until this part has been sent */
}

static void on_read_done(struct media_store_call *c, int status, const struct err *e)
{
	struct http_req *r = c->arg;

	(void)e; /* the client detects the truncated response */
	download_of(r)->in_flight = false;
	download_of(r)->failed = status != 0;
	http_stream_resume(r);
}

static size_t copy_buffered(struct http_req *r, void *out, size_t n)
{
	struct media_api *api = r->context;
	struct media_store *s = api->service->store;
	struct download *d = download_of(r);

	if (n > d->part.len - d->sent)
		n = d->part.len - d->sent;
	memcpy(out, d->part.data + d->sent, n);
	d->sent += n;
	if (d->sent == d->part.len) {
		buf_clear(&d->part);
		d->sent = 0;
		if (d->in_flight)
			s->ops->resume(s, &d->call);
	}
	return n;
}

static size_t read_cached(const struct download *d, uint64_t offset, void *out, size_t n)
{
	struct iovec iov = { out, n };
	ssize_t copied = d->fd < 0 ? -1 : preadv2(d->fd, &iov, 1, (off_t)offset, RWF_NOWAIT);

	return copied > 0 ? (size_t)copied : 0;
}

static ssize_t fill_response(struct http_req *r, uint64_t offset, void *out, size_t n)
{
	struct media_api *api = r->context;
	struct media_store *s = api->service->store;
	struct download *d = download_of(r);
	uint64_t remaining = d->len - offset;
	size_t copied = 0;

	if (d->part.len)
		copied = copy_buffered(r, out, n);
	else if (!d->in_flight && !d->failed)
		copied = read_cached(d, d->from + offset, out,
				     remaining < n ? (size_t)remaining : n);
	metric_add(M_MEDIA_OUT, copied);
	if (copied || d->in_flight)
		return (ssize_t)copied;
	if (d->failed)
		return -1;
	d->call.from = d->from + offset;
	d->call.len = d->fd >= 0 && remaining > READ_AHEAD ? READ_AHEAD : remaining;
	d->call.part = on_part;
	d->call.done = on_read_done;
	d->in_flight = true;
	s->ops->get(s, &d->call);
	return 0;
}

static void on_file_sent(void *arg)
{
	struct http_req *r = arg;
	bool disconnected;
	uint64_t n = sendfile_job_result(download_of(r)->sendfile, &disconnected);

	metric_add(M_MEDIA_OUT, n);
	http_transferred(r, n, disconnected);
}

static void send_file(struct http_req *r, uint64_t remaining)
{
	struct media_api *api = r->context;
	struct download *d = download_of(r);

	if (!d->sendfile)
		d->sendfile = sendfile_job_new(api->service->workers, d->fd, http_socket(r),
					       on_file_sent, r);
	sendfile_job_step(d->sendfile, d->from + d->len - remaining, remaining);
}

/* ---- conditional and range requests ------------------------------------------------------ */

static enum range parse_range(struct http_req *r, const struct download *d, uint64_t *from,
			      uint64_t *len)
{
	const char *if_range = http_header(r, "If-Range");

	/* A date in If-Range never matches, because responses have no Last-Modified. */
	return range_parse(if_range && strcmp(if_range, d->etag) ? NULL : http_header(r, "Range"),
			   d->call.size, from, len);
}

/* Redirects to a presigned URL and returns true if the store offers one. The URL is valid only
 * for GET. */
static bool redirect_to_store(struct http_req *r)
{
	struct media_api *api = r->context;
	struct media_store *s = api->service->store;
	struct buf url = BUF_INIT;
	bool redirected = !download_of(r)->is_public && !r->is_head &&
			  !http_query_param(r, "direct") &&
			  s->ops->url(s, r->param, (uint32_t)r->env->conf->media.url_ttl_s, &url);

	if (redirected) {
		buf_u8(&url, 0);
		http_set_header_text(r, "Location", (char *)url.data);
		metric_add(M_MEDIA_REDIRECTS, 1);
		http_reply(r, 302, NULL);
	}
	buf_release(&url);
	return redirected;
}

static void send_object(struct http_req *r)
{
	struct download *d = download_of(r);
	const char *none_match = http_header(r, "If-None-Match"),
		   *match = http_header(r, "If-Match");
	const char *type = d->is_public ? "image/webp" : "application/octet-stream";
	uint64_t from, len, size = d->call.size;
	unsigned status = 200;

	http_set_header(r, "ETag", "%s", d->etag);
	if (match && !http_etag_matches(match, d->etag)) {
		http_problem_status(r, ST_IF_MATCH);
		return;
	}
	if (!(none_match && http_etag_matches(none_match, d->etag)) && redirect_to_store(r))
		return;
	http_set_header(r, "Accept-Ranges", "bytes");
	http_set_header(r, "Cache-Control", "public, max-age=31536000, immutable");
	if (none_match && http_etag_matches(none_match, d->etag)) {
		http_reply(r, 304, NULL);
		return;
	}
	switch (parse_range(r, d, &from, &len)) {
	case RANGE_UNSATISFIABLE:
		http_set_header(r, "Content-Range", "bytes */%" PRIu64, size);
		http_problem(r, 416, "range", "The requested range is outside the object", NULL);
		return;
	case RANGE_PART:
		http_set_header(r, "Content-Range", "bytes %" PRIu64 "-%" PRIu64 "/%" PRIu64, from,
				from + len - 1, size);
		status = 206;
		break;
	case RANGE_ALL:
		break;
	}
	if (!d->is_public)
		http_set_header(r, "Content-Disposition", "attachment");
	d->from = from;
	d->len = len;
	if (d->fd >= 0 && len >= HTTP_DIRECT_MIN && !r->is_head)
		http_reply_direct(r, status, type, len, send_file);
	else
		http_reply_stream(r, status, type, len, fill_response);
}

static void on_head(struct media_store_call *c, int status, const struct err *e)
{
	struct http_req *r = c->arg;
	struct download *d = download_of(r);

	d->in_flight = false;
	/* A retry would not help, whereas a client can replace or skip a missing object. */
	if (status == ERR_CORRUPT)
		log_event(LOG_WARN, "download_failed", "reason=%s", log_quote(e->msg));
	if (status) {
		if (status == ERR_NOT_FOUND || status == ERR_CORRUPT)
			http_problem_status(r, ST_NOT_FOUND);
		else
			rest_store_unavailable(r);
		return;
	}
	d->fd = c->fd;
	d->etag[0] = '"';
	hex_encode(d->etag + 1, c->digest, SHA256_LEN);
	d->etag[1 + 2 * SHA256_LEN] = '"';
	send_object(r);
}

static void open_object(struct http_req *r)
{
	struct media_api *api = r->context;
	struct media_store *s = api->service->store;
	struct download *d = download_of(r);

	if (!http_admit_transfer(r))
		return;
	http_add_cleanup(r, release_download);
	memcpy(d->call.name, r->param, MEDIA_NAME_SIZE);
	d->fd = -1;
	d->call.open = true;
	d->call.done = on_head;
	d->call.arg = r;
	d->in_flight = true;
	s->ops->head(s, &d->call);
}

/* ---- redirects to the CDN ---------------------------------------------------------------- */

/* Ends the location query. If the object is at the CDN origin, returns its URL, which the request
 * owns. Otherwise, and after a failed query, returns NULL: the gateway then serves the object. */
static const char *resolve_cdn_url(struct http_req *r, int err, const struct fsm_result *res)
{
	struct media_api *api = r->context;
	uint32_t url_s = (uint32_t)r->env->conf->media.url_ttl_s;
	struct buf *url = http_buffer(r);

	rest_end_call(r, 0);
	if (media_get_states_decode(err, res).locations[0] != LOCATION_ORIGIN ||
	    !media_service_url(api->service, r->param, url_s, url))
		return NULL;
	buf_u8(url, 0);
	return (char *)url->data;
}

/* Queries whether the object is at the CDN origin. Returns false without a query if no CDN URL
 * could be issued. */
static bool query_location(struct http_req *r, router_cb *cb)
{
	struct media_api *api = r->context;
	uint8_t id[MEDIA_ID];
	struct media_get_states_request req = { { id, sizeof id } };

	if (!media_service_has_url(api->service, r->param))
		return false;
	AN(media_id_parse(id, r->param));
	if (rest_begin_call(r, media_routing_key(id), cb))
		AZ(router_start(r->env->router, r->call, media_get_states(&req, NULL)));
	return true;
}

static void redirect_to_cdn(struct http_req *r, const char *url)
{
	http_set_header_text(r, "Location", url);
	http_set_header(r, "Cache-Control", "private, max-age=%" PRIu64,
			r->env->conf->media.url_ttl_s / 2);
	metric_add(M_MEDIA_REDIRECTS, 1);
	http_reply(r, 302, NULL);
}

static void on_object_located(struct router_call *c, int err, const struct fsm_result *res)
{
	struct http_req *r = c->arg;
	const char *url = resolve_cdn_url(r, err, res);

	if (url)
		redirect_to_cdn(r, url);
	else
		open_object(r);
}

static void serve_object(struct http_req *r)
{
	if (r->is_head || http_query_param(r, "direct") || !query_location(r, on_object_located))
		open_object(r);
}

/* ---- authorization ----------------------------------------------------------------------- */

static void put_signed_text(struct buf *out, const char *purpose, const char *name,
			    uint64_t expires_s)
{
	buf_printf(out, "quipu media %s\n%s\n%" PRIu64 "\n", purpose, name, expires_s);
}

void rest_sign_url(struct http_req *r, const char *purpose, const char *name, uint64_t expires_s,
		   struct buf *out)
{
	struct buf text = BUF_INIT;

	put_signed_text(&text, purpose, name, expires_s);
	buf_printf(out, "expires=%" PRIu64 "&sig=", expires_s);
	token_sign_text(r->env->keys, text.data, text.len, out);
	buf_release(&text);
}

bool rest_verify_url(struct http_req *r, const char *purpose)
{
	const char *sig = http_query_param(r, "sig");
	uint64_t expires_s = 0, now_s = http_wall_ms(r) / 1000;
	struct buf text = BUF_INIT;
	bool invalid = false, verified;

	http_query_u64(r, "expires", (1ull << 53) - 1, &expires_s, &invalid);
	put_signed_text(&text, purpose, r->param, expires_s);
	verified = !invalid && sig && token_verify_text(r->env->keys, text.data, text.len, sig);
	buf_release(&text);
	if (!verified)
		http_problem(r, 403, "url-signature", "The URL signature is invalid", NULL);
	else if (expires_s < now_s)
		http_problem(r, 403, "url-expired", "The URL has expired", NULL);
	return !r->status;
}

static bool check_media_id(struct http_req *r)
{
	struct media_api *api = r->context;
	uint8_t id[MEDIA_ID];

	if (!api->service)
		rest_media_disabled(r);
	else if (strlen(r->param) != MEDIA_NAME_SIZE - 1 || !media_id_parse(id, r->param))
		http_problem_status(r, ST_NOT_FOUND);
	return !r->status;
}

static void on_download_authorized(void *arg, const struct account_get_response *res)
{
	struct http_req *r = arg;

	if (rest_device_is_active(r, res->status, res->epoch))
		serve_object(r);
}

void rest_get_object(struct http_req *r)
{
	if (http_query_param(r, "sig")) {
		if (check_media_id(r) && rest_verify_url(r, "url"))
			serve_object(r);
	} else if (http_authenticate(r) && check_media_id(r) &&
		   rest_limit_account(r, &download_limit)) {
		rest_check_device(r, on_download_authorized);
	}
}

/* A marker in the ID distinguishes public images from attachments. */
void rest_get_image(struct http_req *r)
{
	uint8_t id[MEDIA_ID];

	if (!check_media_id(r))
		return;
	download_of(r)->is_public = true;
	if (!media_id_parse(id, r->param) || !media_id_is_public(id))
		http_problem_status(r, ST_NOT_FOUND);
	else if (rest_limit_address(r, &image_view_limit))
		serve_object(r);
}

static void reply_with_url(struct http_req *r, const char *cdn_url)
{
	struct media_api *api = r->context;
	uint64_t ttl_s = r->env->conf->media.url_ttl_s, expires_s = http_wall_ms(r) / 1000 + ttl_s;
	struct media_store *s = api->service->store;
	struct json_writer *w = http_begin_json(r);
	struct buf *url = http_buffer(r);

	if (cdn_url) {
		buf_puts(url, cdn_url);
	} else if (!s->ops->url(s, r->param, (uint32_t)ttl_s, url)) {
		buf_printf(url, "/v1/media/%s?", r->param);
		rest_sign_url(r, "url", r->param, expires_s, url);
	}
	json_put_text(w, "url", url->data, url->len);
	json_put_u64(w, "expires_in", ttl_s);
	http_reply_json(r, 200);
}

static void on_url_located(struct router_call *c, int err, const struct fsm_result *res)
{
	struct http_req *r = c->arg;

	reply_with_url(r, resolve_cdn_url(r, err, res));
}

void rest_post_object_url(struct http_req *r)
{
	if (check_media_id(r) && rest_limit_account(r, &download_limit) &&
	    !query_location(r, on_url_located))
		reply_with_url(r, NULL);
}
