/* Resumable media uploads with tus 1.0.0 (https://tus.io/protocols/resumable-upload).
 *
 *   POST   /v1/media        Creates the upload in the owner's shard and returns its URL. A body
 *                           is the first part.
 *   PATCH  /v1/media/{id}   Locks the file, checks the offset, appends the body and syncs.
 *   HEAD   /v1/media/{id}   Returns the offset.
 *   DELETE /v1/media/{id}   Deletes an upload or a finished object.
 *
 * An offset is reported only after the bytes are synced, and the final offset only after the
 * digest is verified, the object is stored and the shard has marked it final. If a gateway
 * crashes in between, the next HEAD completes these steps.
 *
 * POST with ?ticket=1 returns a signed URL, so that a background process can upload without an
 * access token. The URL permits only this upload, whose length and digest are fixed.
 *
 * POST with ?backup=1 adds the object to the account's backup (gateway/rest/account/backup.c).
 *
 * download.c serves the requests that are not tus requests. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/media/image_job.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "base/timestamp.h"
#include "gateway/rest/media/media.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "media/gc.h"
#include "media/metadata/command.h"
#include "media/transfer/tus.h"
#include "media/transfer/upload.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

static const struct rate_limit create_limit = { "attachments", 50, 1200 };
static const struct rate_limit backup_limit = { "backup-objects", 1000, 20 };

enum tus_step { OPENING, RECEIVING, SYNCING, TRUNCATING, FINISHING, UNLOCKING };

struct tus_request {
	uint8_t id[MEDIA_ID], digest[SHA256_LEN];
	char name[MEDIA_NAME_SIZE];
	uint64_t size;	     /* Upload-Length */
	uint64_t expires_ms; /* Unix time at which an unfinished upload expires */
	uint64_t offset;     /* Upload-Offset of the request */
	struct tus_checksum checksum;
	bool has_checksum;
	bool backup;		 /* the new object is part of the backup */
	unsigned success_status; /* HTTP status on success */
	bool offset_only;	 /* the request only queries the offset */
	enum tus_step step;
	void (*respond)(struct http_req *r); /* called after UNLOCKING */
	struct upload *file;
	struct trace_span span; /* of the step */
	/* Content from rest_store_object(), which replaces the request body, and how much of it
	 * has been written. */
	struct buf content;
	size_t content_written;
};

static struct tus_request *tus_of(struct http_req *r)
{
	return HTTP_STATE(r, tus_request);
}

static void begin_step(struct http_req *r, enum tus_step step)
{
	tus_of(r)->step = step;
	if (step == OPENING || step == SYNCING || step == FINISHING)
		trace_start(&tus_of(r)->span, &r->span.context);
}

static void end_step(struct tus_request *tus, const char *error)
{
	TRACE_END(&tus->span,
		  tus->step == OPENING ? SPAN_UPLOAD_OPEN :
		  tus->step == SYNCING ? SPAN_UPLOAD_FSYNC :
					 SPAN_UPLOAD_STORE,
		  .error = error);
}

static void release_tus_request(struct http_req *r)
{
	struct tus_request *tus = tus_of(r);

	end_step(tus, "aborted");
	if (tus->file)
		upload_end(tus->file, false);
	buf_release(&tus->content);
}

/* ---- responses --------------------------------------------------------------------------- */

static void set_version_header(struct http_req *r)
{
	http_set_header(r, "Tus-Resumable", TUS_VERSION);
}

/* Responds with a tus protocol error. */
static void reject_upload(struct http_req *r, unsigned status, const char *name, const char *title)
{
	set_version_header(r);
	http_problem(r, status, name, title, NULL);
}

static void set_offset_headers(struct http_req *r, uint64_t offset)
{
	struct tus_request *tus = tus_of(r);
	char date[TIMESTAMP_SIZE];

	set_version_header(r);
	http_set_header(r, "Upload-Offset", "%" PRIu64, offset);
	if (offset == tus->size)
		return;
	timestamp_format_http(date, tus->expires_ms);
	http_set_header(r, "Upload-Expires", "%s", date);
}

static void reply_success(struct http_req *r, uint64_t offset)
{
	struct tus_request *tus = tus_of(r);

	if (tus->content.len) {
		http_reply_json(r, tus->success_status);
		return;
	}
	set_offset_headers(r, offset);
	if (tus->success_status == 200)
		http_set_header(r, "Upload-Length", "%" PRIu64, tus->size);
	http_reply(r, tus->success_status, NULL);
}

static void reply_offset(struct http_req *r)
{
	reply_success(r, upload_offset(tus_of(r)->file));
}

static void reject_offset(struct http_req *r)
{
	set_offset_headers(r, upload_offset(tus_of(r)->file));
	http_problem(r, 409, "upload-offset", "Upload-Offset does not match the current offset",
		     NULL);
}

static void reject_length(struct http_req *r)
{
	reject_upload(r, 413, "too-large", "The body extends beyond Upload-Length");
}

static void reject_checksum(struct http_req *r)
{
	reject_upload(r, 460, "checksum", "The body does not match Upload-Checksum");
}

static void reply_store_error(struct http_req *r, int status, const struct err *e)
{
	if (status == ERR_LOCKED) {
		r->retry_s = 1;
		reject_upload(r, 423, "upload-locked", "Another request is writing to this upload");
		return;
	}
	log_event(LOG_WARN, "upload_failed", "reason=%s", log_quote(e->msg));
	if (status == ERR_NOSPACE)
		http_problem_status(r, ST_DISK_FULL);
	else
		rest_store_unavailable(r);
}

/* ---- finishing an upload ----------------------------------------------------------------- */

static void on_finalized(void *arg, const struct media_finish_response *res)
{
	struct http_req *r = arg;
	struct tus_request *tus = tus_of(r);

	if (rest_failed(r, res->status))
		return;
	upload_end(tus->file, true);
	tus->file = NULL;
	metric_add_label(M_MEDIA_UPLOADS, "final", 1);
	reply_success(r, tus->size);
}

static void on_stored(struct http_req *r)
{
	struct media_finish_request req = { .account = r->claims.account };

	memcpy(req.id, tus_of(r)->id, MEDIA_ID);
	/* Public images do not expire like attachments. */
	req.ttl_s = tus_of(r)->content.len ? MEDIA_TTL_MAX_S : r->env->conf->media.object_ttl_s;
	r->write_admitted = true; /* the upload was admitted when it was created */
	rest_call(r, media_finish(&req, on_finalized));
}

static void finish_upload(struct http_req *r)
{
	begin_step(r, FINISHING);
	upload_finish(tus_of(r)->file);
}

/* Unlocks the file before responding, because the next request may reach another node. */
static void unlock_upload(struct http_req *r, void (*respond)(struct http_req *r))
{
	tus_of(r)->respond = respond;
	begin_step(r, UNLOCKING);
	upload_unlock(tus_of(r)->file);
}

/* ---- the request body -------------------------------------------------------------------- */

/* Counts bytes that were written, even if a wrong checksum discards them later. */
static void charge_upload(struct http_req *r, uint64_t n)
{
	struct media_api *api = r->context;

	metric_add(M_MEDIA_IN, n);
	usage_rate_charge(&api->uploads, r->claims.account, (uint32_t)n, http_now_ms(r));
}

static size_t on_body_data(struct http_req *r, const void *p, size_t n)
{
	const struct err *e;
	int status = upload_status(tus_of(r)->file, &e);

	if (status) {
		reply_store_error(r, status, e);
		return 0;
	}
	n = upload_put(tus_of(r)->file, p, n);
	charge_upload(r, n);
	return n;
}

static void receive_direct(struct http_req *r, uint64_t remaining)
{
	begin_step(r, RECEIVING);
	upload_pull(tus_of(r)->file, http_socket(r), remaining);
}

static void on_received(struct http_req *r)
{
	bool disconnected;
	uint64_t n = upload_pulled(tus_of(r)->file, &disconnected);

	charge_upload(r, n);
	http_transferred(r, n, disconnected);
}

static void on_body_end(struct http_req *r)
{
	begin_step(r, SYNCING);
	upload_sync(tus_of(r)->file);
}

/* Writes generated content as if it were the request body. */
static void write_content(struct http_req *r)
{
	struct tus_request *tus = tus_of(r);

	tus->content_written += on_body_data(r, tus->content.data + tus->content_written,
					     tus->content.len - tus->content_written);
	if (tus->content_written == tus->content.len)
		on_body_end(r);
}

static void on_synced(struct http_req *r)
{
	struct tus_request *tus = tus_of(r);

	if (tus->has_checksum &&
	    !upload_checksum_matches(tus->file, tus->checksum.sum, tus->checksum.n)) {
		begin_step(r, TRUNCATING);
		upload_truncate(tus->file, tus->offset);
	} else if (upload_offset(tus->file) == tus->size) {
		finish_upload(r);
	} else {
		unlock_upload(r, reply_offset);
	}
}

static void on_opened(struct http_req *r)
{
	struct tus_request *tus = tus_of(r);
	uint64_t offset = upload_offset(tus->file);

	if (tus->offset_only || (tus->content.len && offset == tus->size)) {
		if (offset == tus->size)
			finish_upload(r);
		else
			unlock_upload(r, reply_offset);
	} else if (tus->content.len) {
		tus->content_written = offset; /* nonzero if an earlier attempt was interrupted */
		write_content(r);
	} else if (tus->offset != offset) {
		unlock_upload(r, reject_offset);
	} else if (r->length > tus->size - offset) {
		unlock_upload(r, reject_length);
	} else {
		if (tus->has_checksum)
			upload_start_checksum(tus->file, tus->checksum.kind);
		http_stream_body(r, on_body_data, on_body_end);
		http_enable_direct_body(r, receive_direct);
	}
}

static void on_step_done(void *arg, int status, const struct err *e)
{
	struct http_req *r = arg;

	end_step(tus_of(r), trace_error(status));
	if (status == ERR_CHECKSUM) {
		metric_add_label(M_MEDIA_UPLOADS, "mismatch", 1);
		reject_upload(r, 422, "digest",
			      "The uploaded data does not match the declared digest");
		return;
	}
	if (status) {
		reply_store_error(r, status, e);
		return;
	}
	switch (tus_of(r)->step) {
	case OPENING:
		on_opened(r);
		break;
	case RECEIVING:
		on_received(r);
		break;
	case SYNCING:
		on_synced(r);
		break;
	case TRUNCATING:
		unlock_upload(r, reject_checksum);
		break;
	case FINISHING:
		on_stored(r);
		break;
	case UNLOCKING:
		tus_of(r)->respond(r);
		break;
	}
}

static void on_writable(void *arg)
{
	struct http_req *r = arg;

	if (tus_of(r)->content_written < tus_of(r)->content.len)
		write_content(r);
	else
		http_stream_resume(r);
}

static void open_file(struct http_req *r)
{
	struct media_api *api = r->context;
	struct tus_request *tus = tus_of(r);
	const struct upload_callbacks callbacks = { .done = on_step_done,
						    .writable = on_writable,
						    .arg = r };

	if (!http_admit_transfer(r))
		return;
	tus->file = upload_new(api->service->workers, api->service->store, tus->name, tus->size,
			       tus->digest, &callbacks);
	begin_step(r, OPENING);
	upload_open(tus->file);
}

/* ---- request headers --------------------------------------------------------------------- */

/* Checks that media is enabled and that the tus version matches. Returns false after responding
 * with an error. */
static bool begin_tus_request(struct http_req *r)
{
	struct media_api *api = r->context;
	const char *v = http_header(r, "Tus-Resumable");

	if (!api->service) {
		rest_media_disabled(r);
	} else if (!v || strcmp(v, TUS_VERSION)) {
		http_set_header(r, "Tus-Version", TUS_VERSION);
		reject_upload(r, 412, "tus-version", "Tus-Resumable: " TUS_VERSION " is required");
	} else {
		http_add_cleanup(r, release_tus_request);
	}
	return !r->status;
}

/* Validates the headers of a request with a body, and applies the upload rate limit. Returns
 * false after responding with an error. */
static bool check_body_headers(struct http_req *r)
{
	struct media_api *api = r->context;
	const char *type = http_header(r, "Content-Type"), *sum = http_header(r, "Upload-Checksum");
	uint64_t wait_ms = usage_rate_wait_ms(&api->uploads, r->claims.account, http_now_ms(r));
	struct tus_request *tus = tus_of(r);

	if (!type || strcasecmp(type, "application/offset+octet-stream"))
		reject_upload(r, 415, "media-type",
			      "The Content-Type must be application/offset+octet-stream");
	else if (sum && !tus_parse_checksum(sum, &tus->checksum))
		rest_bad_request(
			r, "Upload-Checksum must be sha256 or sha1, followed by the checksum in "
			   "base64");
	else if (wait_ms)
		http_rate_limited(r, "upload-bytes", wait_ms);
	tus->has_checksum = sum != NULL;
	return !r->status;
}

/* ---- signed upload URLs ------------------------------------------------------------------ */

#define UPLOADER_FORMAT "%016" PRIx64 ".%" PRIu32 ".%" PRIu32 /* account, device, device epoch */

static void set_location_header(struct http_req *r)
{
	const struct conf *conf = r->env->conf;
	uint64_t expires_s = http_wall_ms(r) / 1000 + conf->media.upload_ttl_s;
	const struct token_claims *c = &r->claims;
	struct buf url = BUF_INIT;
	char purpose[64];

	buf_printf(&url, "/v1/media/%s", tus_of(r)->name);
	if (http_query_param(r, "ticket")) {
		/* The URL expires no later than the upload. */
		if (expires_s > tus_of(r)->expires_ms / 1000)
			expires_s = tus_of(r)->expires_ms / 1000;
		snprintf(purpose, sizeof purpose, "upload " UPLOADER_FORMAT, c->account, c->device,
			 c->epoch);
		buf_printf(&url, "?by=%s&", purpose + strlen("upload "));
		rest_sign_url(r, purpose, tus_of(r)->name, expires_s, &url);
	}
	buf_u8(&url, 0);
	http_set_header_text(r, "Location", (char *)url.data);
	buf_release(&url);
}

/* Fills r->claims from the signed URL or the access token. Returns false after responding with
 * an error. */
static bool authenticate_uploader(struct http_req *r)
{
	const char *by = http_query_param(r, "by");
	struct token_claims *c = &r->claims;
	char purpose[64];

	if (!by)
		return http_authenticate(r);
	snprintf(purpose, sizeof purpose, "upload %s", by);
	if (!rest_verify_url(r, purpose))
		return false;
	if (sscanf(by, "%" SCNx64 ".%" SCNu32 ".%" SCNu32, &c->account, &c->device, &c->epoch) != 3)
		rest_bad_request(r, "the parameter by must have the form ACCOUNT.DEVICE.EPOCH");
	return !r->status;
}

/* ---- handlers ---------------------------------------------------------------------------- */

static void load_upload(struct http_req *r);

static void on_created(void *arg, const struct media_create_response *res)
{
	struct http_req *r = arg;
	struct tus_request *tus = tus_of(r);

	if (rest_failed(r, res->status))
		return;
	tus->expires_ms = res->expires_ms;
	if (!tus->content.len)
		set_location_header(r);
	if (res->dup) { /* a repeated request: ignore the body and report the current offset */
		tus->offset_only = !tus->content.len;
		load_upload(r);
		return;
	}
	metric_add_label(M_MEDIA_UPLOADS, "created", 1);
	if (r->length || !tus->size)
		open_file(r);
	else
		reply_success(r, 0);
}

static void create_upload(struct http_req *r)
{
	const struct conf *conf = r->env->conf;
	struct tus_request *tus = tus_of(r);
	struct media_create_request req = { .caller = rest_caller(r),
					    .size = tus->size,
					    .ttl_s = conf->media.upload_ttl_s,
					    .quota_bytes = conf->media.quota,
					    .quota_objects = (uint32_t)conf->media.objects,
					    .backup = tus->backup };

	if (req.backup) {
		req.quota_bytes = conf->media.backup_quota;
		req.quota_objects = req.quota_bytes ? BACKUP_OBJECTS_MAX : 0;
	}
	media_id_format(tus->name, tus->id);
	memcpy(req.id, tus->id, MEDIA_ID);
	memcpy(req.digest, tus->digest, SHA256_LEN);
	rest_call(r, media_create(&req, on_created));
}

void rest_store_object(struct http_req *r, const uint8_t id[MEDIA_ID], const void *p, size_t n)
{
	struct tus_request *tus = tus_of(r);

	AN(n);
	buf_put(&tus->content, p, n);
	http_add_cleanup(r, release_tus_request);
	memcpy(tus->id, id, MEDIA_ID);
	tus->size = n;
	tus->success_status = 201;
	sha256(tus->content.data, n, tus->digest);
	create_upload(r);
}

static void post_media(struct http_req *r)
{
	struct media_api *api = r->context;
	const char *length = http_header(r, "Upload-Length"),
		   *metadata = http_header(r, "Upload-Metadata");
	struct tus_request *tus;
	const char *key;
	bool has_digest = false;

	if (!rest_idempotency_key(r, &key) || !begin_tus_request(r))
		return;
	tus = tus_of(r);
	tus->success_status = 201;
	tus->backup = http_query_param(r, "backup") != NULL;
	if (!length || !tus_parse_number(length, UINT64_MAX, &tus->size))
		rest_bad_request(r, "Upload-Length is required and must be a number of bytes");
	else if (tus->size > r->env->conf->media.max)
		reject_upload(r, 413, "too-large", "Upload-Length exceeds Tus-Max-Size");
	else if (!metadata || !tus_parse_metadata(metadata, tus->digest, &has_digest) ||
		 !has_digest)
		rest_bad_request(
			r, "Upload-Metadata must contain a digest: the SHA-256 of the upload in "
			   "base64");
	else if (r->length > tus->size)
		reject_upload(r, 413, "too-large", "The body extends beyond Upload-Length");
	else if (!media_service_has_space(api->service))
		http_problem_status(r, ST_DISK_FULL);
	if (r->status || (r->length && !check_body_headers(r)) ||
	    !rest_limit_account(r, tus->backup ? &backup_limit : &create_limit))
		return;
	if (key)
		media_id_derive(tus->id, r->claims.account, key, tus->digest);
	else
		media_id_generate(tus->id, r->claims.account, r->env->io->rand);
	create_upload(r);
}

/* Continues according to the state of the upload in the caller's shard. */
static void on_upload_loaded(void *arg, const struct media_get_response *res)
{
	struct http_req *r = arg;
	struct tus_request *tus = tus_of(r);

	if (rest_failed(r, res->status))
		return;
	tus->size = res->size;
	tus->expires_ms = res->expires_ms;
	memcpy(tus->digest, res->digest, SHA256_LEN);
	switch (res->state) {
	case MEDIA_PENDING:
		open_file(r);
		break;
	case MEDIA_FINAL:
		if (tus->offset_only || tus->content.len ||
		    (tus->offset == tus->size && !r->length)) {
			reply_success(r, tus->size);
			break;
		}
		set_offset_headers(r, tus->size);
		http_problem(r, 409, "upload-offset", "The upload is already complete", NULL);
		break;
	default:
		http_problem_status(r, ST_GONE);
	}
}

static void load_upload(struct http_req *r)
{
	struct media_get_request req = { .caller = rest_caller(r) };

	memcpy(req.id, tus_of(r)->id, MEDIA_ID);
	rest_call(r, media_get(&req, on_upload_loaded));
}

/* Parses the ID in the path. Returns false after responding with 404. */
static bool parse_upload_id(struct http_req *r)
{
	struct tus_request *tus = tus_of(r);

	if (strlen(r->param) != MEDIA_NAME_SIZE - 1 || !media_id_parse(tus->id, r->param)) {
		http_problem_status(r, ST_NOT_FOUND);
		return false;
	}
	memcpy(tus->name, r->param, MEDIA_NAME_SIZE);
	return true;
}

static void patch_media(struct http_req *r)
{
	const char *offset = http_header(r, "Upload-Offset");

	if (!authenticate_uploader(r) || !begin_tus_request(r) || !parse_upload_id(r) ||
	    !check_body_headers(r))
		return;
	tus_of(r)->success_status = 204;
	if (offset && tus_parse_number(offset, UINT64_MAX, &tus_of(r)->offset))
		load_upload(r);
	else
		rest_bad_request(r, "Upload-Offset is required and must be a number of bytes");
}

static void head_media(struct http_req *r)
{
	if (!http_header(r, "Tus-Resumable")) {
		rest_get_object(r);
		return;
	}
	if (!authenticate_uploader(r) || !begin_tus_request(r) || !parse_upload_id(r))
		return;
	tus_of(r)->success_status = 200;
	tus_of(r)->offset_only = true;
	load_upload(r);
}

static void on_deleted(void *arg, const struct media_drop_response *res)
{
	struct http_req *r = arg;
	struct media_api *api = r->context;

	if (rest_failed(r, res->status))
		return;
	media_gc_trigger(api->service->gc, false);
	set_version_header(r);
	http_reply(r, 204, NULL);
}

static void delete_media(struct http_req *r)
{
	struct media_api *api = r->context;
	struct media_drop_request req = { .caller = rest_caller(r) };

	if (!api->service)
		rest_media_disabled(r);
	else if (strlen(r->param) != MEDIA_NAME_SIZE - 1 || !media_id_parse(req.id, r->param))
		http_problem_status(r, ST_NOT_FOUND);
	else
		rest_call(r, media_drop(&req, on_deleted));
}

static void options_media(struct http_req *r)
{
	struct media_api *api = r->context;

	if (!api->service) {
		rest_media_disabled(r);
		return;
	}
	set_version_header(r);
	http_set_header(r, "Tus-Version", TUS_VERSION);
	http_set_header(r, "Tus-Extension", TUS_EXTENSIONS);
	http_set_header(r, "Tus-Max-Size", "%" PRIu64, r->env->conf->media.max);
	http_set_header(r, "Tus-Checksum-Algorithm", TUS_CHECKSUMS);
	http_reply(r, 204, NULL);
}

static const struct http_route routes[] = {
	{ "OPTIONS", "/v1/media", options_media, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "POST", "/v1/media", post_media, HTTP_AUTH_TOKEN, HTTP_BODY_STREAM },
	{ "PATCH", "/v1/media/{}", patch_media, HTTP_AUTH_NONE, HTTP_BODY_STREAM },
	{ "HEAD", "/v1/media/{}", head_media, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "DELETE", "/v1/media/{}", delete_media, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "GET", "/v1/media/{}", rest_get_object, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "POST", "/v1/media/{}/url", rest_post_object_url, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ 0 },
};

static void free_api(void *state)
{
	struct media_api *api = state;

	child_pool_close(api->transcoders);
	usage_rate_release(&api->uploads);
	free(api);
}

void rest_add_media(struct http *h, struct media_service *media, struct io_context *io,
		    const struct conf *conf)
{
	struct media_api *api = xcalloc(1, sizeof *api);

	api->service = media;
	api->transcoders = child_pool_open(io->loop, IMAGE_CONCURRENCY);
	usage_rate_init(&api->uploads, conf->quota.upload_rate, conf->quota.upload_burst,
			conf->gateway.max_connections, rand_u64(io->rand));
	http_add_routes(h, routes, api, free_api);
	rest_add_images(h, api);
}
