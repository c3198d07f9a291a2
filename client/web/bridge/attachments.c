/* The web app's methods and events for attachments. The contents of files do not pass through JSON:
 * the worker names a source or a sink by a number, and the host moves the bytes. */
#include "base/codec/base64.h"
#include "base/codec/sniff.h"
#include "client/attachments/media_type.h"
#include "client/attachments/uploads.h"
#include "client/runtime/runtime.h"
#include "client/timeline/model/message.h"
#include "client/web/bridge/method.h"

static uint64_t reported_uploads; /* uploads_version() at the last event */

static json_t *state_result(struct bridge_call *c)
{
	return c->state;
}

static int leave_with_state(struct bridge_call *c)
{
	int rv = runtime_leave(c->q, QUIPU_OK, &c->error);

	if (rv)
		json_decref(c->state);
	return rv;
}

/* Classifies a file as the terminal client does: by its content, and otherwise by its name. */
static json_t *inspect_file(struct bridge_call *c)
{
	static const char *const kinds[] = { [MEDIA_OTHER] = "other",
					     [MEDIA_IMAGE] = "image",
					     [MEDIA_VIDEO] = "video" };
	const struct quipu_picture *header = param_bytes(c, "header");
	const void *data = header->size ? (const void *)header->data : "";
	const char *named = media_type_for_name(param_string(c, "name"));
	enum media_kind kind = media_kind_of_content(data, header->size);

	if (kind == MEDIA_OTHER)
		kind = media_kind_of_type(named);
	return json_pack("{ss ss ss}", "kind", kinds[kind], "contentType",
			 sniff(data, header->size), "nameType", named);
}

/* ---- Sending ----------------------------------------------------------------------------- */

static long read_source(void *arg, void *data, size_t size)
{
	return bridge_read_source((uint32_t)(uintptr_t)arg, data, size);
}

static uint64_t get_number(const json_t *file, const char *name, uint64_t max)
{
	json_int_t value = json_integer_value(json_object_get(file, name));

	return value > 0 && (uint64_t)value <= max ? (uint64_t)value : 0;
}

/* Reads the fields of an `Attachment` (api.ts). The result lasts as long as the call. */
static struct quipu_file parse_file(struct bridge_call *c, const json_t *json)
{
	const char *thumbnail = json_string_value(json_object_get(json, "thumbnail"));
	struct quipu_picture *picture = result_alloc(c, sizeof *picture);
	struct buf bytes = BUF_INIT;
	struct quipu_file file = {
		.name = json_string_value(json_object_get(json, "name")),
		.media_type = json_string_value(json_object_get(json, "mediaType")),
		.blurhash = json_string_value(json_object_get(json, "blurhash")),
		.size = get_number(json, "size", SAFE_INTEGER_MAX),
		.width = (uint32_t)get_number(json, "width", UINT32_MAX),
		.height = (uint32_t)get_number(json, "height", UINT32_MAX),
		.duration_ms = (uint32_t)get_number(json, "durationMs", UINT32_MAX),
		.thumbnail = picture,
		.read = read_source,
		.arg = (void *)(uintptr_t)get_number(json, "source", UINT32_MAX),
	};

	if (thumbnail && base64_get(&bytes, thumbnail, strlen(thumbnail)) && bytes.len)
		*picture = (struct quipu_picture){ result_copy(c, bytes.data, bytes.len),
						   bytes.len };
	prim_wipe_buf(&bytes);
	return file;
}

static int send_data(struct bridge_call *c)
{
	const json_t *json = json_object_get(c->params, "files");
	struct quipu_file files[QUIPU_ATTACHMENTS_MAX];
	struct quipu_draft draft = *param_draft(c);

	draft.flags |= QUIPU_SEND_DETACHED | (param_bool(c, "viewOnce") ? QUIPU_SEND_VIEW_ONCE : 0);
	for (size_t i = 0; i < json_array_size(json) && i < QUIPU_ATTACHMENTS_MAX; i++)
		files[i] = parse_file(c, json_array_get(json, i));
	return quipu_send_data(c->q, param_id(c, "conversation"), &draft, files,
			       json_array_size(json), NULL, bridge_op(c));
}

/* Frees the list. */
static json_t *json_uploads(struct quipu_uploads *list)
{
	json_t *all = JSON_ARRAY_OF(list->n, json_from_upload(&list->items[i]));

	quipu_free(list);
	return all;
}

static int get_uploads(struct bridge_call *c)
{
	struct quipu_uploads *list;

	if (quipu_get_uploads(c->q, 0, &list, &c->error))
		return c->error.code;
	c->state = json_uploads(list);
	return QUIPU_OK;
}

static int retry_upload(struct bridge_call *c)
{
	uploads_retry(c->q, param_id(c, "upload"));
	return QUIPU_OK;
}

static int cancel_upload(struct bridge_call *c)
{
	return quipu_cancel_upload(c->q, param_id(c, "upload"), &c->error);
}

/* ---- Reading ----------------------------------------------------------------------------- */

static bool write_sink(void *arg, const void *data, size_t size)
{
	bridge_write_sink((uint32_t)(uintptr_t)arg, data, size);
	return true;
}

static int read_attachment(struct bridge_call *c)
{
	return quipu_read_attachment(c->q, param_uint(c, "attachment"), write_sink,
				     (void *)(uintptr_t)param_u32(c, "sink"), bridge_op(c));
}

static int read_once(struct bridge_call *c)
{
	return quipu_open_once(c->q, param_uint(c, "message"), write_sink,
			       (void *)(uintptr_t)param_u32(c, "sink"), bridge_op(c));
}

static int find_missing(struct bridge_call *c)
{
	const json_t *ids = json_object_get(c->params, "attachments");
	struct attachment *a = result_alloc(c, sizeof *a);
	struct buf storage = BUF_INIT;

	if (runtime_enter(c->q, 0, &c->error))
		return c->error.code;
	c->state = json_array();
	for (size_t i = 0; i < json_array_size(ids); i++) {
		json_int_t id = json_integer_value(json_array_get(ids, i));

		if (id <= 0 || !timeline_get_attachment(c->q, (uint64_t)id, a, &storage))
			json_array_append_new(c->state, json_integer(id));
	}
	prim_wipe_buf(&storage);
	return leave_with_state(c);
}

static int get_storage(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_storage));
	return quipu_get_storage(c->q, c->out, &c->error);
}

static int get_usage(struct bridge_call *c)
{
	struct quipu_usage *usage;
	int rv = quipu_get_usage(c->q, param_id(c, "conversation"), &usage, &c->error);

	c->out = usage;
	return rv;
}

static int remove_local_copies(struct bridge_call *c)
{
	return quipu_remove_local_copies(c->q, param_id(c, "conversation"),
					 param_uint(c, "attachment"), &c->value, &c->error);
}

static json_t *freed_bytes(struct bridge_call *c)
{
	return json_integer((json_int_t)c->value);
}

/* ---- Events ------------------------------------------------------------------------------ */

static void flush(struct quipu *q)
{
	struct quipu_uploads *list;

	if (reported_uploads == uploads_version(q) || quipu_get_uploads(q, 0, &list, NULL))
		return;
	reported_uploads = uploads_version(q);
	bridge_emit("uploads", json_pack("{so}", "uploads", json_uploads(list)));
}

static void on_close(struct quipu *q)
{
	(void)q;
	reported_uploads = 0;
}

static const struct bridge_method methods[] = {
	/* `header` is the first 4,096 bytes of the file. */
	{ "inspectFile", "name:string header:bytes", NULL, inspect_file },
	{ "sendData", "conversation:id files:any viewOnce?bool " DRAFT_PARAMS, send_data, NULL },
	{ "getUploads", "", get_uploads, state_result },
	/* A failed upload is also tried again when the engine starts. */
	{ "retryUpload", "upload:id", retry_upload, NULL },
	{ "cancelUpload", "upload:id", cancel_upload, NULL },
	{ "readAttachment", "attachment:uint sink:u32", read_attachment, NULL },
	{ "readOnce", "message:uint sink:u32", read_once, NULL },
	/* Returns those of the attachments whose message was deleted or has expired. */
	{ "missingAttachments", "attachments:uints", find_missing, state_result },
	{ "getStorage", "", get_storage, bridge_out_storage },
	{ "getUsage", "conversation?id", get_usage, bridge_out_usage },
	{ "removeLocalCopies", "conversation?id attachment?uint", remove_local_copies,
	  freed_bytes },
	{ 0 },
};

const struct bridge_module bridge_attachments = { .methods = methods,
						  .flush = flush,
						  .close = on_close };
