/* The web app's libquipu methods for the automatic backup, and for export files. */
#include "base/minmax.h"
#include "client/history/export_file.h"
#include "client/web/bridge/method.h"

#include <string.h>

static int new_recovery_key(struct bridge_call *c)
{
	c->out = result_new(QUIPU_RECOVERY_KEY_SIZE);
	quipu_new_recovery_key(c->q, c->out);
	return QUIPU_OK;
}

static int set_backup(struct bridge_call *c)
{
	return quipu_set_backup(c->q, param_string(c, "key"), &c->error);
}

static int run_backup(struct bridge_call *c)
{
	return quipu_run_backup(c->q, bridge_op(c));
}

static int get_backup(struct bridge_call *c)
{
	return quipu_get_backup(c->q, (struct quipu_backup **)&c->out, &c->error);
}

static int register_restore(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_found_backup));
	return quipu_register_restore(c->q, param_string(c, "key"), c->out, &c->error);
}

/* ---- Export files, which pass through memory --------------------------------------------- */

static int append_to_memory(void *file, const void *p, size_t n, struct err *e)
{
	(void)e;
	buf_put(file, p, n);
	return 0;
}

static int read_from_memory(void *arg, uint64_t offset, void *p, size_t n, size_t *got,
			    struct err *e)
{
	const struct quipu_picture *file = arg;

	(void)e;
	*got = (size_t)min_u64(n, file->size - min_u64(offset, file->size));
	if (*got)
		memcpy(p, file->data + offset, *got);
	return 0;
}

static int export_history(struct bridge_call *c)
{
	struct buf data = BUF_INIT;
	const struct export_file file = { .append = append_to_memory, .arg = &data };
	int rv = history_export(c->q, &file, "the file", param_string(c, "passphrase"), NULL,
				&c->error);
	struct quipu_picture *out = c->out = result_new(sizeof *out);

	*out = (struct quipu_picture){ result_copy(out, data.data, data.len), data.len };
	buf_release(&data);
	return rv;
}

static json_t *file_result(struct bridge_call *c)
{
	return json_from_picture(c->out);
}

static int import_history(struct bridge_call *c)
{
	struct quipu_picture data = *param_bytes(c, "data");
	const struct export_file file = { .read = read_from_memory, .arg = &data };

	return history_import(c->q, &file, "the file", param_string(c, "passphrase"), &c->value,
			      &c->error);
}

static json_t *count_result(struct bridge_call *c)
{
	return json_from_number(c->value);
}

static const struct bridge_method methods[] = {
	{ "newRecoveryKey", "", new_recovery_key, bridge_out_string },
	{ "setBackup", "key?string", set_backup, NULL },
	{ "runBackup", "", run_backup, NULL },
	{ "getBackup", "", get_backup, bridge_out_backup },
	{ "registerRestore", "key?string", register_restore, bridge_out_found_backup },
	{ "exportHistory", "passphrase:string", export_history, file_result },
	/* Returns the number of new messages. */
	{ "importHistory", "data:bytes passphrase:string", import_history, count_result },
	{ 0 },
};

const struct bridge_module bridge_backup = { .methods = methods };
