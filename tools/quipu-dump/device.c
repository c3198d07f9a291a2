/* Dumps the operations in a client's local store, device.log (client/store/store_file.h). */
#include "client/store/store_file.h"
#include "tools/quipu-dump/dump.h"

#include <stdlib.h>
#include <string.h>

#define DEVICE_FILE_MAX (4ull << 30)

struct walk {
	struct dump *d;
	const char *path;
	uint64_t ops;
};

static void print_body(struct dump *d, const uint8_t *p, uint32_t n)
{
	out_uint(d, "len", n);
	if (d->payload)
		out_hex(d, "body", p, n);
}

static void print_operation(struct walk *w, const struct store_op *op)
{
	static const char *const form[] = { "plain", "sealed", "unreadable" };
	struct dump *d = w->d;

	switch (op->kind) {
	case STORE_PUT:
		out_begin(d, "put", w->path, op->offset);
		out_uint(d, "seq", op->put.seq);
		out_uint(d, "after", op->put.after);
		out_id(d, "to", op->put.to);
		out_uint(d, "seen", op->put.seen);
		out_uint(d, "composed", op->put.composed_ms);
		out_hex(d, "mid", op->put.mid, 16);
		out_uint(d, "class", op->put.cls);
		out_uint(d, "void_of", op->put.original_cls);
		out_uint(d, "ttl", op->put.ttl);
		out_uint(d, "flags", op->put.flags);
		out_uint(d, "sealed", op->put.encrypted);
		print_body(d, op->put.body, op->put.body_len);
		break;
	case STORE_SETTLE:
		out_begin(d, "settle", w->path, op->offset);
		out_uint(d, "seq", op->settle.seq);
		out_id(d, "to", op->settle.to);
		out_hex(d, "mid", op->settle.mid, 16);
		out_string(d, "outcome", op->settle.outcome == CLIENT_ACKED ? "acked" : "rejected");
		out_uint(d, "dup", op->settle.dup);
		out_uint(d, "lamport", op->settle.lamport);
		out_uint(d, "stamp", op->settle.stamp);
		out_uint(d, "offset", op->settle.offset);
		out_uint(d, "time", op->settle.time_ms);
		out_uint(d, "shard", op->settle.shard);
		if (op->settle.problem)
			out_string(d, "problem", op->settle.problem);
		break;
	case STORE_RECORD:
		out_begin(d, "record", w->path, op->offset);
		out_uint(d, "n", op->record.n);
		out_id(d, "from", op->record.from);
		out_uint(d, "device", op->record.device);
		out_uint(d, "seq", op->record.seq);
		out_hex(d, "mid", op->record.mid, 16);
		out_uint(d, "lamport", op->record.lamport);
		out_uint(d, "stamp", op->record.stamp);
		out_uint(d, "time", op->record.time_ms);
		out_uint(d, "class", op->record.cls);
		out_uint(d, "flags", op->record.flags);
		out_string(d, "form", form[op->record.form]);
		print_body(d, op->record.body, op->record.body_len);
		break;
	case STORE_META:
		out_begin(d, "meta", w->path, op->offset);
		out_uint(d, "cursor", op->meta.cursor);
		out_uint(d, "lamport", op->meta.lamport);
		out_uint(d, "seq", op->meta.seq);
		out_uint(d, "epoch", op->meta.epoch);
		out_uint(d, "known", op->meta.has_cursor);
		break;
	case STORE_ENVELOPE:
		out_begin(d, "envelope", w->path, op->offset);
		out_uint(d, "seq", op->envelope.seq);
		out_uint(d, "list", op->envelope.p.list_epoch);
		out_uint(d, "ownlist", op->envelope.p.own_list_epoch);
		out_uint(d, "keys", op->envelope.p.keys_len);
		out_uint(d, "own", op->envelope.p.own_keys_len);
		print_body(d, op->envelope.p.body, op->envelope.p.body_len);
		break;
	case STORE_ROW:
		out_begin(d, "row", w->path, op->offset);
		out_uint(d, "table", op->row.table);
		out_id(d, "id", op->row.id);
		out_uint(d, "sub", op->row.sub);
		print_body(d, op->row.value, op->row.len);
		break;
	case STORE_ERASE:
		out_begin(d, "forget", w->path, op->offset);
		out_uint(d, "n", op->erase.n);
		out_uint(d, "seq", op->erase.seq);
		break;
	default: /* the parser produces no other kinds */
		return;
	}
	out_end(d);
}

static bool on_op(void *arg, const struct store_op *op)
{
	struct walk *w = arg;

	w->ops++;
	if (!w->d->quiet)
		print_operation(w, op);
	return true;
}

int dump_device(struct dump *d, const char *path, struct err *e)
{
	struct walk w = { d, path, 0 };
	uint64_t account = 0;
	uint32_t device = 0;
	uint8_t *p;
	size_t n, valid_len = 0;
	int rv = dump_read(d, path, DEVICE_FILE_MAX, &p, &n, e);

	if (rv)
		return rv;
	rv = store_file_parse(p, n, &account, &device, on_op, &w, &valid_len, e);
	free(p);
	if (rv == ERR_FORMAT || rv == ERR_VERSION) {
		err_wrap(e, "%s", path);
		return rv;
	}
	if (rv)
		out_corruption(d, path, valid_len, e->msg);
	out_begin(d, "total", path, valid_len);
	out_id(d, "account", account);
	out_uint(d, "device", device);
	out_uint(d, "ops", w.ops);
	out_uint(d, "torn", rv ? 0 : n - valid_len);
	out_end(d);
	return 0;
}
