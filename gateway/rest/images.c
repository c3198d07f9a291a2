/* Pictures that everybody may see: of an account, a group, a bot.
 *
 *	POST /v1/pictures         a picture -> {id, width, height, blurhash, thumbnail}
 *	GET  /v1/pictures/{id}    without a token; download.c
 *
 * What comes is never kept.  A process that can do nothing else decodes it and makes it
 * anew (media/image.h); that is an object like any other (media.c), but for its id,
 * which says that it was made here. */
#include "base/alloc.h"
#include "base/logf.h"
#include "media/image.h"
#include "media/command.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/media.h"

#include <stdlib.h>
#include <strings.h>

#define PICTURE_BODY (16u << 20)
#define EDGE 1024 /* pixels of the longer side */

static const struct limit pictures = { "pictures", 10, 60000 };

struct taking {
	struct picture p;
	struct buf in;
};

static void let_go(struct http_req *r)
{
	struct taking *x = r->aside;

	picture_cancel(&x->p);
	buf_release(&x->in);
	free(x);
}

static void refuse(struct http_req *r, int status, const struct err *e)
{
	switch (status) {
	case ERR_TOO_LARGE:
		http_problem(r, 413, "too-large", "The picture is too large", e->msg);
		break;
	case ERR_INVALID:
	case ERR_FORMAT:
	case ERR_DAMAGED: /* it crashed its decoder, and nothing else */
	case ERR_TIMEOUT:
		http_problem(r, 422, "picture", "No picture that is taken", e->msg);
		break;
	default:
		log_event(LOG_WARN, "image_failed", "why=%s", log_quote(e->msg));
		http_problem(r, 503, "busy", "Too much is under way", NULL);
	}
}

static void made(struct picture *p, int status, const struct err *e)
{
	struct http_req *r = p->arg;
	const char *key = http_field(r, "Idempotency-Key");
	uint8_t id[MEDIA_ID], digest[SHA256_LEN];
	char name[MEDIA_NAME];

	if (status) {
		refuse(r, status, e);
		return;
	}
	if (!p->len) { /* the image may have taken over the decoder process */
		refuse(r, ERR_DAMAGED, &(struct err){ .msg = "the decoder returned no image" });
		return;
	}
	if (key) {
		sha256(p->bytes, p->len, digest);
		media_draw_by(id, r->claims.account, key, digest);
	} else {
		media_draw(id, r->claims.account, r->env->io->rand);
	}
	media_show(id);
	media_name(name, id);
	buf_printf(&r->reply,
		   "{\"id\":\"%s\",\"width\":%u,\"height\":%u,\"blurhash\":\"%s\","
		   "\"thumbnail\":",
		   name, p->width, p->height, p->blurhash);
	rest_put_bytes(r, p->small, p->small_len);
	buf_u8(&r->reply, '}');
	http_say(r, "Location", "/v1/pictures/%s", name);
	rest_keep(r, id, p->bytes, p->len);
}

static size_t part(struct http_req *r, const void *bytes, size_t n)
{
	struct taking *x = r->aside;

	buf_put(&x->in, bytes, n); /* r->length at most */
	return n;
}

static void end(struct http_req *r)
{
	struct media_api *api = r->state;
	struct taking *x = r->aside;

	x->p.in = x->in.data;
	x->p.in_len = x->in.len;
	if (picture_run(api->children, &x->p))
		http_problem(r, 503, "busy", "Too much is under way", NULL);
}

static void post_picture(struct http_req *r)
{
	struct media_api *api = r->state;
	const char *type = http_field(r, "Content-Type"), *key;
	struct taking *x;

	if (!rest_key(r, &key))
		return;
	if (!api->service)
		rest_no_media(r);
	else if (!picture_there())
		http_problem(r, 404, "no-pictures", "This server has no quipu-image", NULL);
	else if (!type || strncasecmp(type, "image/", 6) != 0)
		http_problem(r, 415, "media-type", "A picture is image/...", NULL);
	else if (!r->length || r->length > PICTURE_BODY)
		http_problem(r, 413, "too-large", "A picture has 1 byte to 16 MiB", NULL);
	else if (!depot_has_room(api->service))
		http_problem_status(r, ST_DISK_FULL);
	if (r->status || !http_reserve_body(r) || !rest_limit(r, &pictures, &r->claims.account, 8))
		return;
	x = xcalloc(1, sizeof *x);
	x->p = (struct picture){ .fd = -1,
				 .type = type,
				 .format = "webp",
				 .edge = EDGE,
				 .thumb = true,
				 .still = true,
				 .locked = true,
				 .owner = r->claims.account,
				 .done = made,
				 .arg = r };
	r->aside = x;
	r->drop = let_go;
	http_body(r, part, end);
}

static const struct http_route routes[] = {
	{ "POST", "/v1/pictures", post_picture, true, HTTP_STREAM },
	{ "GET", "/v1/pictures/{}", rest_shown, false, false },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_images(struct http *h, struct media_api *api)
{
	http_add_routes(h, routes, api, NULL);
}
