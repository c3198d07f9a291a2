/* Uploads by tus 1.0.0 (tus.io/protocols/resumable-upload).
 *
 *	POST   /v1/media        a row in the owner's shard -> its URL; a body is the first part
 *	PATCH  /v1/media/{id}   look up the row, lock the file, compare the offset, take the
 *	                        body as it comes, sync, say the offset
 *	HEAD   /v1/media/{id}   the offset
 *	DELETE /v1/media/{id}   also of a finished one
 *
 * Whoever brings the last byte waits for the digest, the store and the row that makes the
 * object final; so does a HEAD that finds all bytes there, when somebody died before that.
 * An offset is told after a sync, and "all of it" after the object is final.
 *
 * POST ?ticket=1 gives a URL that brings the bytes without an access token: for processes
 * and background transfers that are to have none.  Who has it can do nothing else, and the
 * row allows one length and one digest.
 *
 * What is not a tus request is a download (download.c). */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "media/command.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/media.h"
#include "media/gc.h"
#include "media/tus.h"
#include "media/upload.h"
#include "gateway/rest/routes.h"
#include "media/image.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

static const struct limit attachments = { "attachments", 50, 1200 };

struct uploading {
	uint8_t id[MEDIA_ID], digest[SHA256_LEN];
	char name[MEDIA_NAME];
	uint64_t size, due_ms;
	uint64_t offset; /* from which on the body is */
	struct tus_checksum sum;
	bool summed;
	unsigned good; /* the status when all goes well */
	bool asks;     /* where the upload is, and brings nothing */
	enum { OPENING, PULLING, SYNCING, CUTTING, FINISHING, LEAVING } step;
	struct upload *u;
	struct buf made; /* rest_keep(): all of it, and no body comes; put so far */
	size_t put;
};

static struct uploading *up(struct http_req *r)
{
	return r->aside;
}

static void let_go(struct http_req *r)
{
	struct uploading *x = up(r);

	if (x->u)
		upload_end(x->u, false);
	buf_release(&x->made);
	free(x);
}

/* ---- answers ----------------------------------------------------------------------- */

static void version(struct http_req *r)
{
	http_say(r, "Tus-Resumable", TUS_VERSION);
}

/* What tus says has no row in status.tbl: it is between a client and this gateway. */
static void refuse(struct http_req *r, unsigned status, const char *name, const char *title)
{
	version(r);
	http_problem(r, status, name, title, NULL);
}

static void say_offset(struct http_req *r, uint64_t offset)
{
	struct uploading *x = up(r);
	char date[32];

	version(r);
	http_say(r, "Upload-Offset", "%" PRIu64, offset);
	if (offset == x->size)
		return;
	tus_date(date, x->due_ms);
	http_say(r, "Upload-Expires", "%s", date);
}

static void reply(struct http_req *r, uint64_t offset)
{
	struct uploading *x = up(r);

	if (x->made.len) {
		http_reply(r, x->good, "application/json");
		return;
	}
	say_offset(r, offset);
	if (x->good == 200)
		http_say(r, "Upload-Length", "%" PRIu64, x->size);
	http_reply(r, x->good, NULL);
}

static void failed(struct http_req *r, int status, const struct err *e)
{
	if (status == ERR_LOCKED) {
		r->retry_s = 1;
		refuse(r, 423, "upload-locked", "Somebody else is writing this upload");
		return;
	}
	log_event(LOG_WARN, "upload_failed", "why=%s", log_quote(e->msg));
	if (status == ERR_NOSPACE)
		http_problem_status(r, ST_DISK_FULL);
	else
		rest_store_down(r);
}

/* ---- the end of an upload ----------------------------------------------------------- */

static void final(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct uploading *x = up(r);

	if (!rest_done(r, err, res))
		return;
	upload_end(x->u, true);
	x->u = NULL;
	metric_add_label(M_MEDIA_UPLOADS, "final", 1);
	reply(r, x->size);
}

static void propose(struct http_req *r, const struct media_cmd *x, route_cb *cb)
{
	struct buf b = BUF_INIT;

	media_encode(&b, x);
	rest_propose(r, CMD_MEDIA, r->claims.account, r->claims.device, &b, cb);
	buf_release(&b);
}

static void stored(struct http_req *r)
{
	r->write_admitted = true; /* the upload was admitted when it was created */
	propose(r,
		&(struct media_cmd){ .op = MEDIA_FINISH,
				     .ids = up(r)->id,
				     .n = 1,
				     /* made here: no message's attachment */
				     .ttl_s = up(r)->made.len ? MEDIA_TTL_MAX_S :
								r->env->conf->media.object_ttl_s },
		final);
}

static void finish(struct http_req *r)
{
	up(r)->step = FINISHING;
	upload_finish(up(r)->u);
}

/* It is free before its offset is told: the next request may be at another node. */
static void leave(struct http_req *r)
{
	up(r)->step = LEAVING;
	upload_unlock(up(r)->u);
}

/* ---- its body ------------------------------------------------------------------------- */

/* Counts bytes that were written, even if a wrong checksum discards them later. */
static void charge_upload(struct http_req *r, uint64_t n)
{
	struct media_api *api = r->state;

	metric_add(M_MEDIA_IN, n);
	usage_rate_charge(&api->uploads, r->claims.account, (uint32_t)n, http_now_ms(r));
}

static size_t part(struct http_req *r, const void *p, size_t n)
{
	const struct err *e;
	int status = upload_status(up(r)->u, &e);

	if (status) {
		failed(r, status, e);
		return 0;
	}
	n = upload_put(up(r)->u, p, n);
	charge_upload(r, n);
	return n;
}

static void pull(struct http_req *r)
{
	up(r)->step = PULLING;
	upload_pull(up(r)->u, http_socket(r), r->left);
}

static void pulled(struct http_req *r)
{
	bool gone;
	uint64_t n = upload_pulled(up(r)->u, &gone);

	charge_upload(r, n);
	http_passed(r, n, gone);
}

static void end(struct http_req *r)
{
	up(r)->step = SYNCING;
	upload_sync(up(r)->u);
}

/* What was made here takes the place of a body. */
static void feed(struct http_req *r)
{
	struct uploading *x = up(r);

	x->put += part(r, x->made.data + x->put, x->made.len - x->put);
	if (x->put == x->made.len)
		end(r);
}

static void synced(struct http_req *r)
{
	struct uploading *x = up(r);

	if (x->summed && !upload_sum_is(x->u, x->sum.sum, x->sum.n)) {
		x->step = CUTTING;
		upload_cut(x->u, x->offset);
	} else if (upload_at(x->u) == x->size) {
		finish(r);
	} else {
		leave(r);
	}
}

static void opened(struct http_req *r)
{
	struct uploading *x = up(r);
	uint64_t at = upload_at(x->u);

	if (x->asks || (x->made.len && at == x->size)) {
		if (at == x->size)
			finish(r);
		else
			leave(r);
	} else if (x->made.len) {
		x->put = at; /* more than 0 when another gateway died over it */
		feed(r);
	} else if (x->offset != at) {
		say_offset(r, at);
		http_problem(r, 409, "upload-offset", "The upload is elsewhere", NULL);
	} else if (r->length > x->size - at) {
		refuse(r, 413, "too-large", "More than the upload's length");
	} else {
		if (x->summed)
			upload_sum(x->u, x->sum.kind);
		http_body(r, part, end);
		http_body_past(r, pull);
	}
}

static void on_done(void *arg, int status, const struct err *e)
{
	struct http_req *r = arg;

	if (status == ERR_CHECKSUM) {
		metric_add_label(M_MEDIA_UPLOADS, "mismatch", 1);
		refuse(r, 422, "digest", "The bytes have another digest than was promised");
		return;
	}
	if (status) {
		failed(r, status, e);
		return;
	}
	switch (up(r)->step) {
	case OPENING:
		opened(r);
		break;
	case PULLING:
		pulled(r);
		break;
	case SYNCING:
		synced(r);
		break;
	case CUTTING:
		refuse(r, 460, "checksum", "The part has another checksum");
		break;
	case FINISHING:
		stored(r);
		break;
	case LEAVING:
		reply(r, upload_at(up(r)->u));
		break;
	}
}

static void on_room(void *arg)
{
	struct http_req *r = arg;

	if (up(r)->put < up(r)->made.len)
		feed(r);
	else
		http_more(r);
}

static void open_file(struct http_req *r)
{
	struct media_api *api = r->state;
	struct uploading *x = up(r);
	const struct upload_user user = { .done = on_done, .room = on_room, .arg = r };

	if (!http_admit_transfer(r))
		return;
	x->u = upload_new(api->service->lanes, api->service->store, x->name, x->size, x->digest,
			  &user);
	x->step = OPENING;
	upload_open(x->u);
}

/* ---- heads ------------------------------------------------------------------------------ */

/* Is it a request of tus that this cluster can serve?  false: answered. */
static bool begin(struct http_req *r)
{
	struct media_api *api = r->state;
	const char *v = http_field(r, "Tus-Resumable");

	if (!api->service) {
		rest_no_media(r);
	} else if (!v || strcmp(v, TUS_VERSION)) {
		http_say(r, "Tus-Version", TUS_VERSION);
		refuse(r, 412, "tus-version", "Tus-Resumable: " TUS_VERSION " is needed");
	} else {
		r->aside = xcalloc(1, sizeof(struct uploading));
		r->drop = let_go;
	}
	return !r->status;
}

/* Those of a request with bytes in it. */
static bool body_fields(struct http_req *r)
{
	struct media_api *api = r->state;
	const char *type = http_field(r, "Content-Type"), *sum = http_field(r, "Upload-Checksum");
	uint64_t wait_ms = usage_rate_wait_ms(&api->uploads, r->claims.account, http_now_ms(r));
	struct uploading *x = up(r);

	if (!type || strcasecmp(type, "application/offset+octet-stream"))
		refuse(r, 415, "media-type", "A part is application/offset+octet-stream");
	else if (sum && !tus_checksum(sum, &x->sum))
		rest_bad(r, "Upload-Checksum is sha256 or sha1, and its sum in base64");
	else if (wait_ms)
		http_rate_limited(r, "upload-bytes", wait_ms);
	x->summed = sum != NULL;
	return !r->status;
}

/* ---- tickets ------------------------------------------------------------------------------ */

#define TICKET_BY "%016" PRIx64 ".%" PRIu32 ".%" PRIu32 /* account, device, its epoch */

static void say_location(struct http_req *r)
{
	const struct conf *conf = r->env->conf;
	uint64_t until_s = http_wall_ms(r) / 1000 + conf->media.upload_ttl_s;
	const struct token_claims *c = &r->claims;
	struct buf url = BUF_INIT;
	char use[64];

	buf_printf(&url, "/v1/media/%s", up(r)->name);
	if (http_arg(r, "ticket")) {
		/* As long as the upload may take; of a finished one the row says more. */
		if (until_s > up(r)->due_ms / 1000)
			until_s = up(r)->due_ms / 1000;
		snprintf(use, sizeof use, "upload " TICKET_BY, c->account, c->device, c->epoch);
		buf_printf(&url, "?by=%s&", use + strlen("upload "));
		rest_sign_url(r, use, up(r)->name, until_s, &url);
	}
	buf_u8(&url, 0);
	http_say_text(r, "Location", (char *)url.data);
	buf_release(&url);
}

/* Who brings bytes, or asks how many there are: r->claims.  false: answered. */
static bool comes_from(struct http_req *r)
{
	const char *by = http_arg(r, "by");
	struct token_claims *c = &r->claims;
	char use[64];

	if (!by)
		return http_bearer(r);
	snprintf(use, sizeof use, "upload %s", by);
	if (!rest_url_signed(r, use))
		return false;
	if (sscanf(by, "%" SCNx64 ".%" SCNu32 ".%" SCNu32, &c->account, &c->device, &c->epoch) != 3)
		rest_bad(r, "by must have the form ACCOUNT.DEVICE.EPOCH");
	return !r->status;
}

/* ---- a new one ---------------------------------------------------------------------------- */

static void look_up(struct http_req *r);

static void created(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct uploading *x = up(r);

	if (!rest_done(r, err, res))
		return;
	x->due_ms = res->time_ms;
	if (!x->made.len)
		say_location(r);
	if (res->dup) { /* what became of it since?  A body is not taken twice */
		x->asks = !x->made.len;
		look_up(r);
		return;
	}
	metric_add_label(M_MEDIA_UPLOADS, "created", 1);
	if (r->length || !x->size)
		open_file(r);
	else
		reply(r, 0);
}

static void create(struct http_req *r)
{
	const struct conf *conf = r->env->conf;
	struct uploading *x = up(r);

	media_name(x->name, x->id);
	propose(r,
		&(struct media_cmd){ .op = MEDIA_CREATE,
				     .ids = x->id,
				     .n = 1,
				     .digest = x->digest,
				     .size = x->size,
				     .ttl_s = conf->media.upload_ttl_s,
				     .quota = conf->media.quota,
				     .objects = (uint32_t)conf->media.objects,
				     .epoch = r->claims.epoch },
		created);
}

void rest_keep(struct http_req *r, const uint8_t id[MEDIA_ID], const void *p, size_t n)
{
	struct uploading *x = xcalloc(1, sizeof *x);

	AN(n);
	buf_put(&x->made, p, n);
	r->drop(r);
	r->aside = x;
	r->drop = let_go;
	memcpy(x->id, id, MEDIA_ID);
	x->size = n;
	x->good = 201;
	sha256(x->made.data, n, x->digest);
	create(r);
}

static void post_media(struct http_req *r)
{
	struct media_api *api = r->state;
	const char *length = http_field(r, "Upload-Length"),
		   *metadata = http_field(r, "Upload-Metadata");
	struct uploading *x;
	const char *key;
	bool has = false;

	if (!rest_key(r, &key) || !begin(r))
		return;
	x = up(r);
	x->good = 201;
	if (!length || !tus_number(length, UINT64_MAX, &x->size))
		rest_bad(r, "Upload-Length is a number of bytes, known from the start");
	else if (x->size > r->env->conf->media.max)
		refuse(r, 413, "too-large", "More than Tus-Max-Size");
	else if (!metadata || !tus_metadata(metadata, x->digest, &has) || !has)
		rest_bad(r, "Upload-Metadata has a digest: the SHA-256 in base64");
	else if (r->length > x->size)
		refuse(r, 413, "too-large", "More than the upload's length");
	else if (!depot_has_room(api->service))
		http_problem_status(r, ST_DISK_FULL);
	if (r->status || (r->length && !body_fields(r)) ||
	    !rest_limit(r, &attachments, &r->claims.account, 8))
		return;
	if (key)
		media_draw_by(x->id, r->claims.account, key, x->digest);
	else
		media_draw(x->id, r->claims.account, r->env->io->rand);
	create(r);
}

/* The row of an upload that is the asker's own. */
static void looked_up(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct uploading *x = up(r);
	struct result gone = { .status = ST_DEVICE_REMOVED };

	if (!err && res->epoch != r->claims.epoch)
		res = &gone;
	if (!rest_done(r, err, res))
		return;
	if (res->records_len != MEDIA_ROW) { /* an older program leads the shard */
		http_problem_route(r, ERR_UNAVAILABLE);
		return;
	}
	x->size = get_u64(res->records + MR_SIZE);
	x->due_ms = get_u64(res->records + MR_DUE);
	memcpy(x->digest, res->records + MR_DIGEST, SHA256_LEN);
	switch (get_u32(res->records + MR_STATE)) {
	case MEDIA_PENDING:
		open_file(r);
		break;
	case MEDIA_FINAL:
		if (x->asks || x->made.len || (x->offset == x->size && !r->length)) {
			reply(r, x->size);
			break;
		}
		say_offset(r, x->size);
		http_problem(r, 409, "upload-offset", "The upload is finished", NULL);
		break;
	default:
		http_problem_status(r, ST_GONE);
	}
}

static void look_up(struct http_req *r)
{
	struct uploading *x = up(r);
	uint8_t key[1 + MEDIA_ID] = { MEDIA_ASK_ROW };

	memcpy(key + 1, x->id, MEDIA_ID);
	rest_query(r, QUERY_MEDIA, r->claims.account, r->claims.device, key, sizeof key, looked_up);
}

/* An id that is none names nothing. */
static bool named(struct http_req *r)
{
	struct uploading *x = up(r);

	if (strlen(r->param) != MEDIA_NAME - 1 || !media_id(x->id, r->param)) {
		http_problem_status(r, ST_NOT_FOUND);
		return false;
	}
	memcpy(x->name, r->param, MEDIA_NAME);
	return true;
}

static void patch_media(struct http_req *r)
{
	const char *offset = http_field(r, "Upload-Offset");

	if (!comes_from(r)) {
		r->close = r->length > 0;
		return;
	}
	if (!begin(r) || !named(r) || !body_fields(r))
		return;
	up(r)->good = 204;
	if (offset && tus_number(offset, UINT64_MAX, &up(r)->offset))
		look_up(r);
	else
		rest_bad(r, "Upload-Offset is a number of bytes");
}

static void head_media(struct http_req *r)
{
	if (!http_field(r, "Tus-Resumable")) {
		rest_object(r);
		return;
	}
	if (!comes_from(r) || !begin(r) || !named(r))
		return;
	up(r)->good = 200;
	up(r)->asks = true;
	look_up(r);
}

static void dropped(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct media_api *api = r->state;

	if (!rest_done(r, err, res))
		return;
	collector_ask(api->service->collector, false);
	version(r);
	http_reply(r, 204, NULL);
}

static void delete_media(struct http_req *r)
{
	struct media_api *api = r->state;
	uint8_t id[MEDIA_ID];

	if (!api->service)
		rest_no_media(r);
	else if (strlen(r->param) != MEDIA_NAME - 1 || !media_id(id, r->param))
		http_problem_status(r, ST_NOT_FOUND);
	else
		propose(r,
			&(struct media_cmd){
				.op = MEDIA_DROP, .ids = id, .n = 1, .epoch = r->claims.epoch },
			dropped);
}

static void options_media(struct http_req *r)
{
	struct media_api *api = r->state;

	if (!api->service) {
		rest_no_media(r);
		return;
	}
	version(r);
	http_say(r, "Tus-Version", TUS_VERSION);
	http_say(r, "Tus-Extension", TUS_EXTENSIONS);
	http_say(r, "Tus-Max-Size", "%" PRIu64, r->env->conf->media.max);
	http_say(r, "Tus-Checksum-Algorithm", TUS_CHECKSUMS);
	http_reply(r, 204, NULL);
}

static const struct http_route routes[] = {
	{ "OPTIONS", "/v1/media", options_media, false, false },
	{ "POST", "/v1/media", post_media, true, HTTP_STREAM },
	{ "PATCH", "/v1/media/{}", patch_media, false, HTTP_STREAM },
	{ "HEAD", "/v1/media/{}", head_media, false, false },
	{ "DELETE", "/v1/media/{}", delete_media, true, false },
	{ "GET", "/v1/media/{}", rest_object, false, false },
	{ "POST", "/v1/media/{}/url", rest_object_url, true, false },
	{ NULL, NULL, NULL, false, false },
};

static void free_api(void *state)
{
	struct media_api *api = state;

	children_close(api->children);
	usage_rate_release(&api->uploads);
	free(api);
}

void rest_add_media(struct http *h, struct depot *media, uv_loop_t *loop, const struct conf *conf)
{
	struct media_api *api = xcalloc(1, sizeof *api);

	api->service = media;
	api->children = children_open(loop, PICTURE_AT_ONCE);
	usage_rate_init(&api->uploads, conf->quota.upload_rate, conf->quota.upload_burst,
			rand_u64(&rand_real));
	http_add_routes(h, routes, api, free_api);
	rest_add_images(h, api);
}
