/* Routes for public images, such as the avatars of accounts and groups.
 *
 *   POST /v1/pictures        Uploads an image; returns {id, width, height, blurhash, thumbnail}.
 *   GET  /v1/pictures/{id}   Downloads it, without a token (download.c).
 *
 * The uploaded bytes are never stored. A sandboxed process transcodes them
 * (base/media/image_job.h), and the result is stored as a media object whose ID marks it as
 * public. */
#include "base/media/image_job.h"
#include "base/server/logf.h"
#include "gateway/rest/media/media.h"
#include "gateway/rest/rest.h"
#include "media/metadata/command.h"

#include <strings.h>

#define IMAGE_BODY_MAX (16u << 20)
#define EDGE_MAX 1024 /* maximum length of the longer side, in pixels */

static const struct rate_limit upload_limit = { "pictures", 10, 60000 };

struct image_upload {
	struct image_job job;
	struct buf in;
};

static void release_upload(struct http_req *r)
{
	struct image_upload *upload = HTTP_STATE(r, image_upload);

	image_job_cancel(&upload->job);
	buf_release(&upload->in);
}

static void reject_image(struct http_req *r, int status, const struct err *e)
{
	switch (status) {
	case ERR_TOO_LARGE:
		http_problem(r, 413, "too-large", "The image is too large", e->msg);
		break;
	case ERR_INVALID:
	case ERR_FORMAT:
	case ERR_CORRUPT: /* the decoder process crashed */
	case ERR_TIMEOUT:
		http_problem(r, 422, "picture", "The image is invalid or has an unsupported format",
			     e->msg);
		break;
	default:
		log_event(LOG_WARN, "image_failed", "reason=%s", log_quote(e->msg));
		http_problem(r, 503, "busy", "The server is busy", NULL);
	}
}

static void on_transcoded(struct image_job *p, int status, const struct err *e)
{
	struct http_req *r = p->arg;
	const char *key = http_header(r, "Idempotency-Key");
	uint8_t id[MEDIA_ID], digest[SHA256_LEN];
	char name[MEDIA_NAME_SIZE];
	struct json_writer *w;

	if (status) {
		reject_image(r, status, e);
		return;
	}
	if (!p->len) { /* the image may have taken over the decoder process */
		reject_image(r, ERR_CORRUPT,
			     &(struct err){ .msg = "the decoder returned no image" });
		return;
	}
	if (key) {
		sha256(p->bytes, p->len, digest);
		media_id_derive(id, r->claims.account, key, digest);
	} else {
		media_id_generate(id, r->claims.account, r->env->io->rand);
	}
	media_id_set_public(id);
	media_id_format(name, id);
	buf_release(&HTTP_STATE(r, image_upload)->in);
	w = http_begin_json(r);
	json_put_string(w, "id", name);
	json_put_u64(w, "width", p->width);
	json_put_u64(w, "height", p->height);
	json_put_string(w, "blurhash", p->blurhash);
	json_put_base64url(w, "thumbnail", p->thumbnail, p->thumbnail_len);
	http_set_header(r, "Location", "/v1/pictures/%s", name);
	rest_store_object(r, id, p->bytes, p->len);
}

static size_t on_body_data(struct http_req *r, const void *bytes, size_t n)
{
	struct image_upload *upload = HTTP_STATE(r, image_upload);

	buf_put(&upload->in, bytes, n); /* bounded by Content-Length */
	return n;
}

static void on_body_end(struct http_req *r)
{
	struct media_api *api = r->context;
	struct image_upload *upload = HTTP_STATE(r, image_upload);

	upload->job.in = upload->in.data;
	upload->job.in_len = upload->in.len;
	if (image_job_start(api->transcoders, &upload->job))
		http_problem(r, 503, "busy", "The server is busy", NULL);
}

static void post_image(struct http_req *r)
{
	struct media_api *api = r->context;
	const char *type = http_header(r, "Content-Type"), *key;
	struct image_upload *upload = HTTP_STATE(r, image_upload);

	if (!rest_idempotency_key(r, &key))
		return;
	if (!api->service)
		rest_media_disabled(r);
	else if (!image_helper_installed())
		http_problem(r, 404, "no-pictures",
			     "Image uploads are disabled: quipu-image is not installed", NULL);
	else if (!type || strncasecmp(type, "image/", 6) != 0)
		http_problem(r, 415, "media-type", "The Content-Type must be an image type", NULL);
	else if (!r->length || r->length > IMAGE_BODY_MAX)
		http_problem(r, 413, "too-large", "The image must be between 1 byte and 16 MiB",
			     NULL);
	else if (!media_service_has_space(api->service))
		http_problem_status(r, ST_DISK_FULL);
	if (r->status || !http_reserve_body(r) || !rest_limit_account(r, &upload_limit))
		return;
	upload->job = (struct image_job){ .fd = -1,
					  .type = type,
					  .format = "webp",
					  .edge = EDGE_MAX,
					  .thumb = true,
					  .still = true,
					  .require_sandbox = true,
					  .owner = r->claims.account,
					  .done = on_transcoded,
					  .arg = r };
	http_add_cleanup(r, release_upload);
	http_stream_body(r, on_body_data, on_body_end);
}

static const struct http_route routes[] = {
	{ "POST", "/v1/pictures", post_image, HTTP_AUTH_TOKEN, HTTP_BODY_STREAM },
	{ "GET", "/v1/pictures/{}", rest_get_image, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_images(struct http *h, struct media_api *api)
{
	http_add_routes(h, routes, api, NULL);
}
