/* Serves the web app from memory (bundle.h), with the headers that confine it in the browser.
 *
 * The thread pool polls the directory, so a new build needs no restart. The files under /assets/
 * have a content hash in their names. Browsers cache them forever, and those of the previous build
 * stay available for pages that are still open. Browsers revalidate all other files on each use. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/os/file.h"
#include "base/server/logf.h"
#include "gateway/http/http.h"
#include "gateway/web/bundle.h"
#include "gateway/web/web.h"
#include "media/service.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#define POLL_MS 1000
#define HASHED_PREFIX "/assets/"

/* Chromium applies connect-src to an image that starts to load during a `beforeunload` event, after
 * which the user may stay. The two local schemes there cannot send anything. */
static const char content_policy[] =
	"default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; worker-src 'self'; "
	"style-src 'self'; font-src 'self'; manifest-src 'self'; img-src 'self' blob: data:; "
	"media-src 'self' blob: data:; base-uri 'none'; form-action 'none'; "
	"frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types default; "
	"connect-src 'self' blob: data:";

static const char permissions_policy[] =
	"camera=(self), microphone=(self), display-capture=(self), geolocation=(self), "
	"payment=(), usb=()";

static const char missing_page[] =
	"<!doctype html>\n<html lang=\"en\">\n<title>Quipu</title>\n"
	"<meta name=\"viewport\" content=\"width=device-width\">\n"
	"<h1>The web app is not installed</h1>\n"
	"<p>This Quipu server is running, and other clients can use it.\n"
	"<p>To add the web app, run <code>make web</code> in the source tree, or set "
	"<code>web.root</code> to a directory that contains a build. The event "
	"<code>web_app_unavailable</code> in the server log gives the directory and the cause.\n";

struct web {
	char *root;
	struct buf policy; /* the Content-Security-Policy, terminated by NUL */
	struct bundle *current, *previous;
	uv_timer_t timer;
	bool failing; /* the last poll failed, and that was logged */
	bool polling, timer_closed;
	/* While `polling` is set, the remaining fields belong to the thread pool. */
	uv_work_t work;
	uint64_t fingerprint;
	struct bundle *loaded;
	int result;
	struct err error;
};

/* ---- requests ---------------------------------------------------------------------------- */

struct download {
	struct bundle *bundle;
	const struct bundle_file *file;
};

static bool is_hashed(const char *path)
{
	return strncmp(path, HASHED_PREFIX, strlen(HASHED_PREFIX)) == 0;
}

/* Compressed copies have no URL of their own. */
static struct bundle *bundle_with(const struct web *web, const char *path)
{
	const char *extension = strrchr(path, '.');

	if (!extension || strcmp(extension, ".br") == 0 || strcmp(extension, ".gz") == 0)
		return NULL;
	if (bundle_find(web->current, path, ""))
		return web->current;
	return is_hashed(path) && bundle_find(web->previous, path, "") ? web->previous : NULL;
}

static bool has_path(const void *state, const char *path)
{
	return strcmp(path, "/") == 0 || bundle_with(state, path);
}

/* True if Accept-Encoding lists `coding` with a nonzero weight (RFC 9110 section 12.5.3). */
static bool accepts_coding(struct http_req *r, const char *coding)
{
	const char *p = http_header(r, "Accept-Encoding");

	while (p && *(p += strspn(p, ", \t"))) {
		size_t name = strcspn(p, ",; \t"), element = strcspn(p, ",");
		const char *weight = memchr(p, '=', element);

		if (name == strlen(coding) && strncasecmp(p, coding, name) == 0)
			return !weight || strtod(weight + 1, NULL) > 0;
		p += element;
	}
	return false;
}

/* Returns the smallest representation that the client accepts, and sets *coding if it has one. */
static const struct bundle_file *negotiate(struct http_req *r, const struct bundle *b,
					   const char *path, const char **coding)
{
	static const char *const codings[][2] = { { "br", ".br" }, { "gzip", ".gz" } };
	size_t i;

	for (i = 0; i < sizeof codings / sizeof *codings; i++) {
		const struct bundle_file *file = bundle_find(b, path, codings[i][1]);

		if (file && accepts_coding(r, codings[i][0])) {
			*coding = codings[i][0];
			return file;
		}
	}
	return bundle_find(b, path, "");
}

static ssize_t fill_body(struct http_req *r, uint64_t offset, void *to, size_t n)
{
	const struct bundle_file *file = HTTP_STATE(r, download)->file;

	if (n > file->size - offset)
		n = file->size - offset;
	memcpy(to, file->data + offset, n);
	return (ssize_t)n;
}

static void end_download(struct http_req *r)
{
	bundle_release(HTTP_STATE(r, download)->bundle);
}

static void get_file(struct http_req *r)
{
	const struct web *web = r->context;
	const char *path = strcmp(r->url, "/") == 0 ? "/index.html" : r->url;
	const char *none_match = http_header(r, "If-None-Match"), *coding = NULL;
	struct bundle *bundle = bundle_with(web, path);
	const struct bundle_file *file;

	if (!bundle) {
		buf_puts(&r->reply, missing_page);
		http_reply(r, 404, "text/html; charset=utf-8");
		return;
	}
	file = negotiate(r, bundle, path, &coding);
	snprintf(r->etag, sizeof r->etag, "\"%016" PRIx64 "\"", file->hash);
	http_set_header_text(r, "Cache-Control",
			     is_hashed(path) ? "public, max-age=31536000, immutable" : "no-cache");
	http_set_header_text(r, "Vary", "Accept-Encoding");
	/* A worker takes its policy from the response for its script. */
	http_set_header_text(r, "Content-Security-Policy", (const char *)web->policy.data);
	http_set_header_text(r, "Cross-Origin-Opener-Policy", "same-origin");
	http_set_header_text(r, "Permissions-Policy", permissions_policy);
	if (none_match && http_etag_matches(none_match, r->etag)) {
		http_reply(r, 304, NULL);
		return;
	}
	if (coding)
		http_set_header_text(r, "Content-Encoding", coding);
	*HTTP_STATE(r, download) = (struct download){ bundle, file };
	bundle->references++;
	http_add_cleanup(r, end_download);
	http_reply_stream(r, 200, file->type, file->size, fill_body);
}

/* ---- loading builds ---------------------------------------------------------------------- */

static void poll_directory(uv_work_t *work)
{
	struct web *web = work->data;

	web->result = bundle_load(&web->loaded, web->root, &web->fingerprint, &web->error);
}

/* After an error the current build stays in use: the directory may be about to be replaced. */
static void apply_poll_result(struct web *web)
{
	if (web->result && !web->failing)
		log_event(LOG_INFO, "web_app_unavailable", "root=%s reason=%s",
			  log_quote(web->root), log_quote(web->error.msg));
	web->failing = web->result != 0;
	if (!web->loaded)
		return;
	bundle_release(web->previous);
	web->previous = web->current;
	web->current = web->loaded;
	log_event(LOG_INFO, "web_app_loaded", "root=%s files=%zu", log_quote(web->root),
		  web->current->n_files);
}

/* The timer's close callback and the end of a poll can come in either order. */
static void free_if_unused(struct web *web)
{
	if (web->polling || !web->timer_closed)
		return;
	bundle_release(web->current);
	bundle_release(web->previous);
	buf_release(&web->policy);
	free(web->root);
	free(web);
}

static void on_polled(uv_work_t *work, int status)
{
	struct web *web = work->data;

	(void)status;
	web->polling = false;
	apply_poll_result(web);
	free_if_unused(web);
}

static void on_poll_timer(uv_timer_t *timer)
{
	struct web *web = timer->data;

	if (web->polling)
		return;
	web->polling = true;
	AZ(uv_queue_work(timer->loop, &web->work, poll_directory, on_polled));
}

static void on_timer_closed(uv_handle_t *timer)
{
	struct web *web = timer->data;

	web->timer_closed = true;
	free_if_unused(web);
}

static void close_web(void *state)
{
	struct web *web = state;

	uv_close((uv_handle_t *)&web->timer, on_timer_closed);
}

/* ---- setup ------------------------------------------------------------------------------- */

/* Returns build/web for build/MODE/quipud, and PREFIX/share/quipu/web for PREFIX/bin/quipud. */
static char *default_root(void)
{
	char self[PATH_MAX] = "", *dir, *library, *root;

	if (readlink("/proc/self/exe", self, sizeof self - 1) < 0)
		return xstrdup("/usr/share/quipu/web");
	dir = file_parent_dir(self);
	library = xasprintf("%s/libgateway.a", dir);
	root = xasprintf("%s/../%s", dir, access(library, F_OK) ? "share/quipu/web" : "web");
	free(library);
	free(dir);
	return root;
}

/* Appends the origin of `url` to the policy's last directive. CSP has no syntax for IPv6 hosts. */
static void allow_origin(struct buf *policy, const char *url)
{
	static const char host_characters[] =
		"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-:";
	const char *host = strstr(url, "://");
	size_t n = host ? strspn(host + 3, host_characters) : 0;

	if (n)
		buf_printf(policy, " %.*s", (int)(host + 3 + n - url), url);
}

static void build_policy(struct buf *policy, const struct conf *conf, struct media_service *media)
{
	static const char any_object[] = "00000000000000000000000000000000";
	struct buf url = BUF_INIT;

	buf_puts(policy, content_policy);
	allow_origin(policy, conf->media.origin_url);
	if (media && media->store->ops->url(media->store, any_object, 1, &url)) {
		buf_u8(&url, 0);
		allow_origin(policy, (const char *)url.data);
	}
	buf_u8(policy, 0);
	buf_release(&url);
}

static const struct http_route files[] = {
	{ .method = "GET", .handle = get_file, .auth = HTTP_AUTH_NONE },
	{ .method = NULL },
};

void web_add_routes(struct http *h, uv_loop_t *loop, const struct conf *conf,
		    struct media_service *media)
{
	struct web *web;

	if (!conf->web.enabled)
		return;
	web = xcalloc(1, sizeof *web);
	web->root = *conf->web.root ? xstrdup(conf->web.root) : default_root();
	web->work.data = web->timer.data = web;
	build_policy(&web->policy, conf, media);
	poll_directory(&web->work);
	apply_poll_result(web);
	AZ(uv_timer_init(loop, &web->timer));
	AZ(uv_timer_start(&web->timer, on_poll_timer, POLL_MS, POLL_MS));
	http_add_dynamic_routes(h, files, web, close_web, has_path);
}
