/* Sends attachments, in the steps that client/transfer/upload.h describes. These methods are for
 * app/engine/transfers/uploads.ts, which reads the files, keeps the staging files and performs the
 * requests. The keys never leave the library. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "client/core/modules.h"
#include "client/transfer/upload_queue.h"
#include "client/web/bridge/transfers.h"

#include <stdlib.h>

#define UPLOAD_SLOTS 2 /* uploads in progress; SLOTS in uploads.ts */

/* A decoded row. */
struct row {
	struct pending_upload upload;
	struct buf storage; /* for the spans of `upload` */
};

/* The one message whose files are being encrypted, or NULL. */
static struct staging {
	struct row row;
	unsigned file; /* index of the current file */
	struct attachment_encryptor encryptor;
} *staging;

/* The progress of an upload. It may be discarded, because the row suffices to resume. */
static struct uploader {
	uint64_t id;
	unsigned file;
	struct tus tus;
} uploaders[UPLOAD_SLOTS];

static void release_row(struct row *row)
{
	prim_wipe_buf(&row->storage);
	prim_wipe(&row->upload, sizeof row->upload);
}

static int load_row(struct quipu *q, uint64_t id, struct row *row, struct quipu_error *error)
{
	if (pending_upload_load(q->db, q->vault, id, &row->upload, &row->storage) == 0)
		return QUIPU_OK;
	return core_fail(error, QUIPU_ERR_STORAGE, "damaged",
			 "cannot upload a file: its database record is missing or damaged");
}

static int invalid(struct bridge_call *c, const char *cause)
{
	return core_fail(&c->error, QUIPU_ERR_INVALID, "invalid", "cannot send: %s", cause);
}

/* ---- Staging ----------------------------------------------------------------------------- */

static void free_staging(struct quipu *q)
{
	(void)q;
	if (staging) {
		release_row(&staging->row);
		prim_wipe(staging, sizeof *staging);
	}
	free(staging);
	staging = NULL;
	transfer_wipe_buffers();
}

static int discard_staging(struct bridge_call *c)
{
	free_staging(c->q);
	return QUIPU_OK;
}

static struct span get_text(const json_t *file, const char *name)
{
	const json_t *value = json_object_get(file, name);

	return span_of(json_string_value(value), json_string_length(value));
}

static uint32_t get_number(const json_t *file, const char *name)
{
	json_int_t value = json_integer_value(json_object_get(file, name));

	return value > 0 && value <= UINT32_MAX ? (uint32_t)value : 0;
}

/* Reads the fields of an `Attachment` (api.ts). The spans last as long as the call. */
static void parse_file(struct bridge_call *c, const json_t *file, struct attachment *a)
{
	struct span text = get_text(file, "thumbnail");
	struct buf thumb = BUF_INIT;

	*a = (struct attachment){ .name = get_text(file, "name"),
				  .type = get_text(file, "mediaType"),
				  .width = get_number(file, "width"),
				  .height = get_number(file, "height"),
				  .duration_ms = get_number(file, "durationMs"),
				  .blurhash = get_text(file, "blurhash") };
	if (text.n && base64_get(&thumb, (const char *)text.p, text.n) && thumb.len)
		a->thumb = span_of(result_copy(c, thumb.data, thumb.len), thumb.len);
	prim_wipe_buf(&thumb);
}

static void start_encrypting(struct quipu *q)
{
	struct pending_upload *upload = &staging->row.upload;

	if (staging->file < upload->n)
		attachment_encrypt_init(&staging->encryptor,
					&upload->file[staging->file].attachment, q->rand);
}

static int create_staging(struct bridge_call *c, struct pending_upload *upload)
{
	const json_t *files = json_object_get(c->params, "files");
	struct buf *storage;
	struct err e;

	if (!json_array_size(files) || json_array_size(files) > CONTENT_ATTACHMENTS_MAX)
		return invalid(c, "the message has no files, or too many");
	for (; upload->n < json_array_size(files); upload->n++)
		parse_file(c, json_array_get(files, upload->n),
			   &upload->file[upload->n].attachment);
	if (pending_upload_check(upload, &e))
		return core_fail(&c->error, QUIPU_ERR_INVALID, "invalid", "%s", e.msg);
	/* Encoding and decoding copies everything that the upload borrows from this call. */
	staging = xcalloc(1, sizeof *staging);
	storage = &staging->row.storage;
	buf_reserve(storage, 2 * CONTENT_MAX); /* growing would leave unwiped copies */
	pending_upload_encode(storage, upload);
	AZ(pending_upload_decode(&staging->row.upload, upload->id, storage->data, storage->len));
	start_encrypting(c->q);
	c->value = upload->id;
	return QUIPU_OK;
}

/* Validates a message, and returns the ID of its upload. */
static int begin_staging(struct bridge_call *c)
{
	const struct quipu_draft *draft = param_draft(c);
	struct pending_upload *upload = result_alloc(c, sizeof *upload);
	struct content *content = result_alloc(c, sizeof *content);
	uint64_t to = param_id(c, "conversation");
	struct buf storage = BUF_INIT;
	struct quipu_sent sent;
	int rv = core_enter(c->q, CORE_ACTIVE, &c->error);

	if (rv)
		return rv;
	free_staging(c->q);
	rv = upload_queue_check_capacity(c->q, &c->error);
	if (!rv)
		rv = timeline_compose(c->q, to, draft, true, content, &storage, &sent, &c->error);
	if (!rv) {
		upload_queue_init(c->q, upload, to, content, draft);
		rv = create_staging(c, upload);
	}
	prim_wipe_buf(&storage);
	return core_leave(c->q, rv, &c->error);
}

/* Encrypts `size` bytes of the input buffer, and returns the size of the output. A size of 0 ends
 * the current file, and must be repeated until there is no output. */
static int encrypt_part(struct bridge_call *c)
{
	struct transfer_buffers *b = transfer_buffers();
	size_t size = param_u32(c, "size"), consumed = 1;

	if (!staging || staging->file == staging->row.upload.n || size > sizeof b->in ||
	    (size && (staging->encryptor.padded || staging->encryptor.ended)))
		return invalid(c, "no file is being encrypted");
	for (size_t offset = 0; offset < size && consumed; offset += consumed)
		c->value += attachment_encrypt_update(&staging->encryptor, b->in + offset,
						      size - offset, &consumed, b->out + c->value);
	if (!consumed)
		return invalid(c, "the file is too large");
	if (size)
		return QUIPU_OK;
	c->value = attachment_encrypt_final(&staging->encryptor, b->out);
	if (!c->value) {
		staging->file++;
		start_encrypting(c->q);
	}
	return QUIPU_OK;
}

/* Commits the row. The staging files must be durable by now. */
static int store_staging(struct bridge_call *c)
{
	struct quipu *q = c->q;

	if (!staging || staging->file != staging->row.upload.n)
		return invalid(c, "the files are not encrypted yet");
	if (core_enter(q, CORE_ACTIVE, &c->error))
		return c->error.code;
	db_write(q->db);
	pending_upload_store(q->db, q->vault, q->rand, &staging->row.upload);
	return core_leave(q, QUIPU_OK, &c->error);
}

/* ---- Rows -------------------------------------------------------------------------------- */

static json_t *json_span(struct span s)
{
	return json_text_n(s.n ? (const char *)s.p : "", s.n);
}

static json_t *json_file(const struct attachment *a)
{
	return json_pack("{si so so so so so so so so so}", "id", 0, "name", json_span(a->name),
			 "mediaType", json_span(a->type), "size", json_uint(a->len), "width",
			 json_uint(a->width), "height", json_uint(a->height), "durationMs",
			 json_uint(a->duration_ms), "blurhash", json_span(a->blurhash), "thumbnail",
			 json_base64(a->thumb.p, a->thumb.n), "encryptedSize",
			 json_uint(attachment_encrypted_len(a->len)));
}

/* A damaged row has no conversation and no files. */
static json_t *json_row(struct quipu *q, uint64_t id)
{
	struct row row = { .storage = BUF_INIT };
	json_t *files = json_array(), *json;

	if (load_row(q, id, &row, NULL))
		memset(&row.upload, 0, sizeof row.upload);
	for (unsigned i = 0; i < row.upload.n; i++)
		json_array_append_new(files, json_file(&row.upload.file[i].attachment));
	json = json_pack("{so so so so}", "id", json_id(id), "conversation",
			 json_id_or_null(row.upload.to), "text", json_span(row.upload.text),
			 "files", files);
	release_row(&row);
	return json;
}

/* Returns the oldest upload whose ID is above `after`, or null. */
static int next_upload(struct bridge_call *c)
{
	uint64_t id;

	if (core_enter(c->q, 0, &c->error))
		return c->error.code;
	id = pending_upload_next(c->q->db, param_id(c, "after"));
	c->state = id ? json_row(c->q, id) : json_null();
	return transfer_leave(c, QUIPU_OK);
}

static int delete_upload(struct bridge_call *c)
{
	if (core_enter(c->q, 0, &c->error))
		return c->error.code;
	db_write(c->q->db);
	pending_upload_delete(c->q->db, param_id(c, "upload"));
	return core_leave(c->q, QUIPU_OK, &c->error);
}

/* ---- Uploading --------------------------------------------------------------------------- */

/* `head` has the status line and the header of the response. It is empty if there was none. */
static void pass_response(struct tus *tus, const char *head, const char *body)
{
	struct client_response response;
	int rv;

	client_response_init(&response);
	rv = client_response_parse(&response, head, body, strlen(body), NULL);
	tus_on_response(tus, rv ? NULL : &response);
	client_response_release(&response);
}

static json_t *json_request(struct uploader *u)
{
	struct client_request r;

	tus_next_request(&u->tus, &r);
	return json_pack("{ss ss ss ss? si so so}", "method", r.method, "path", r.path, "headers",
			 r.headers, "idempotencyKey", r.idempotency_key, "file", (int)u->file,
			 "offset", json_uint(u->tus.offset), "waitMs", json_uint(u->tus.wait_ms));
}

static int queue_message(struct bridge_call *c, const struct pending_upload *upload)
{
	uint64_t message;
	int rv;

	db_write(c->q->db);
	rv = upload_queue_send(c->q, upload, &message, &c->error);
	if (rv)
		return rv;
	pending_upload_delete(c->q->db, upload->id);
	c->state = json_pack("{so}", "message", json_uint(message));
	return QUIPU_OK;
}

static int advance(struct bridge_call *c, struct uploader *u, struct pending_upload *upload)
{
	const char *head = param_string(c, "head"), *body = param_string(c, "body");
	struct quipu *q = c->q;

	if (!head) {
		*u = (struct uploader){ .id = upload->id };
		upload_queue_start_file(q, &u->tus, &upload->file[0]);
	} else if (u->id == upload->id && u->tus.state < TUS_DONE) {
		pass_response(&u->tus, head, body ? body : "");
	} else {
		return invalid(c, "the upload has no request in progress");
	}
	if (u->tus.state == TUS_REJECTED)
		return core_fail(&c->error, QUIPU_ERR_SERVER, u->tus.problem,
				 "cannot upload a file: %s", quipu_explain(u->tus.problem));
	if (upload_queue_adopt_object(&upload->file[u->file], &u->tus)) {
		db_write(q->db);
		pending_upload_store(q->db, q->vault, q->rand, upload);
	}
	if (u->tus.state == TUS_DONE && u->file + 1 == upload->n)
		return queue_message(c, upload);
	if (u->tus.state == TUS_DONE)
		upload_queue_start_file(q, &u->tus, &upload->file[++u->file]);
	c->state = json_request(u);
	return QUIPU_OK;
}

/* Starts an upload in a slot, or passes it the response to its last request. Returns the next
 * request, or the ID of the queued message. After an error the row stays, and the caller may start
 * again. */
static int step_upload(struct bridge_call *c)
{
	struct row row = { .storage = BUF_INIT };
	uint32_t slot = param_u32(c, "slot");
	int rv;

	if (slot >= UPLOAD_SLOTS)
		return invalid(c, "too many uploads are in progress");
	if (core_enter(c->q, CORE_ACTIVE, &c->error))
		return c->error.code;
	rv = load_row(c->q, param_id(c, "upload"), &row, &c->error);
	if (!rv)
		rv = advance(c, &uploaders[slot], &row.upload);
	release_row(&row);
	return transfer_leave(c, rv);
}

static const struct bridge_method methods[] = {
	{ "stagingBegin", "conversation:id files:any " DRAFT_PARAMS, begin_staging,
	  bridge_value_id },
	{ "stagingEncrypt", "size:u32", encrypt_part, bridge_value_uint },
	{ "stagingStore", "", store_staging, NULL },
	{ "stagingEnd", "", discard_staging, NULL },
	{ "uploadNext", "after?id", next_upload, transfer_result },
	{ "uploadStep", "upload:id slot:u32 head?string body?string", step_upload,
	  transfer_result },
	{ "uploadDelete", "upload:id", delete_upload, NULL },
	{ 0 },
};

const struct bridge_module bridge_uploads = { .methods = methods, .close = free_staging };
