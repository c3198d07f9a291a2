/* Decrypts attachments, and provides what uploads and downloads have in common. Except for
 * inspectFile and missingAttachments, these methods are only for app/engine/transfers/. */
#include "client/web/bridge/transfers.h"
#include "base/codec/sniff.h"
#include "client/core/modules.h"
#include "client/transfer/media_type.h"
#include "client/transfer/tus.h"

#include <inttypes.h>

static struct transfer_buffers buffers;
static struct attachment_decryptor decryptor;
static bool decrypting;

struct transfer_buffers *transfer_buffers(void)
{
	return &buffers;
}

void transfer_wipe_buffers(void)
{
	prim_wipe(&buffers, sizeof buffers);
}

int transfer_leave(struct bridge_call *c, int rv)
{
	rv = core_leave(c->q, rv, &c->error);
	if (rv)
		json_decref(c->state);
	return rv;
}

json_t *transfer_result(struct bridge_call *c)
{
	return c->state;
}

static json_t *locate_buffers(struct bridge_call *c)
{
	(void)c;
	return json_pack("{so so so}", "input", json_uint((uintptr_t)buffers.in), "output",
			 json_uint((uintptr_t)buffers.out), "capacity",
			 json_uint(sizeof buffers.in));
}

/* Returns the access token without waiting for a renewal, which `rejected` starts. */
static json_t *get_token(struct bridge_call *c)
{
	if (param_string(c, "rejected"))
		core_token_rejected(c->q, param_string(c, "rejected"));
	return json_text(core_token(c->q));
}

static json_t *get_retry_delay(struct bridge_call *c)
{
	return json_uint(tus_retry_delay_ms(param_u32(c, "retry"), param_uint(c, "retryAfterS"),
					    c->q->rand));
}

/* Classifies a file as the terminal client does: by its content, and otherwise by its name. */
static json_t *inspect_file(struct bridge_call *c)
{
	static const char *const kinds[] = {
		[MEDIA_OTHER] = "other", [MEDIA_IMAGE] = "image", [MEDIA_VIDEO] = "video"
	};
	const struct quipu_picture *header = param_bytes(c, "header");
	const void *data = header->size ? (const void *)header->data : "";
	const char *named = media_type_for_name(param_string(c, "name"));
	enum media_kind kind = media_kind_of_content(data, header->size);

	if (kind == MEDIA_OTHER)
		kind = media_kind_of_type(named);
	return json_pack("{ss ss ss}", "kind", kinds[kind], "contentType",
			 sniff(data, header->size), "nameType", named);
}

/* ---- Downloads --------------------------------------------------------------------------- */

/* Reads the pointer of the call's attachment, without its spans. The caller wipes it. */
static int load_pointer(struct bridge_call *c, struct attachment *a)
{
	uint64_t id = param_uint(c, "attachment");
	struct buf storage = BUF_INIT;
	int rv = core_enter(c->q, CORE_ACCOUNT, &c->error);

	if (rv)
		return rv;
	if (!timeline_get_attachment(c->q, id, a, &storage))
		rv = core_fail(&c->error, QUIPU_ERR_NOT_FOUND, "not-found",
			       "no such attachment %" PRIu64, id);
	prim_wipe_buf(&storage);
	return core_leave(c->q, rv, &c->error);
}

/* Returns the path and the size of the encrypted object. */
static int locate_object(struct bridge_call *c)
{
	struct attachment *a = result_alloc(c, sizeof *a);
	char path[64];

	if (load_pointer(c, a))
		return c->error.code;
	tus_object_path(path, a->object);
	c->state = json_pack("{ss so}", "path", path, "size",
			     json_uint(attachment_encrypted_len(a->len)));
	return QUIPU_OK;
}

static int begin_decrypting(struct bridge_call *c)
{
	struct attachment *a = result_alloc(c, sizeof *a);

	if (load_pointer(c, a))
		return c->error.code;
	attachment_decrypt_init(&decryptor, a);
	decrypting = true;
	return QUIPU_OK;
}

static int fail_verification(struct bridge_call *c)
{
	return core_fail(&c->error, QUIPU_ERR_VERIFY, "digest",
			 "cannot download attachment: the data failed authentication");
}

/* Decrypts `size` bytes of the input buffer, and returns the size of the output. */
static int decrypt_part(struct bridge_call *c)
{
	size_t size = param_u32(c, "size"), consumed, n;

	if (!decrypting || size > sizeof buffers.in)
		return fail_verification(c);
	for (size_t offset = 0; offset < size; offset += consumed) {
		if (attachment_decrypt_update(&decryptor, buffers.in + offset, size - offset,
					      &consumed, buffers.out + c->value, &n)) {
			decrypting = false;
			return fail_verification(c);
		}
		c->value += n;
	}
	return QUIPU_OK;
}

/* Succeeds only if the output so far is the complete file, as the sender encrypted it. */
static int end_decrypting(struct bridge_call *c)
{
	bool authentic = decrypting && attachment_decrypt_final(&decryptor) == 0;

	decrypting = false;
	prim_wipe(&decryptor, sizeof decryptor);
	transfer_wipe_buffers();
	return authentic ? QUIPU_OK : fail_verification(c);
}

static int find_missing(struct bridge_call *c)
{
	const json_t *ids = json_object_get(c->params, "attachments");
	struct attachment *a = result_alloc(c, sizeof *a);
	struct buf storage = BUF_INIT;

	if (core_enter(c->q, 0, &c->error))
		return c->error.code;
	c->state = json_array();
	for (size_t i = 0; i < json_array_size(ids); i++) {
		json_int_t id = json_integer_value(json_array_get(ids, i));

		if (id <= 0 || !timeline_get_attachment(c->q, (uint64_t)id, a, &storage))
			json_array_append_new(c->state, json_integer(id));
	}
	prim_wipe_buf(&storage);
	return transfer_leave(c, QUIPU_OK);
}

static const struct bridge_method methods[] = {
	{ "inspectFile", "name:string header:bytes", NULL, inspect_file },
	{ "missingAttachments", "attachments:any", find_missing, transfer_result },
	{ "transferBuffers", "", NULL, locate_buffers },
	{ "transferToken", "rejected?string", NULL, get_token },
	{ "transferDelay", "retry:u32 retryAfterS:uint", NULL, get_retry_delay },
	{ "downloadLocate", "attachment:uint", locate_object, transfer_result },
	{ "decryptBegin", "attachment:uint", begin_decrypting, NULL },
	{ "decryptUpdate", "size:u32", decrypt_part, bridge_value_uint },
	{ "decryptEnd", "", end_decrypting, NULL },
	{ 0 },
};

const struct bridge_module bridge_transfers = { .methods = methods };
