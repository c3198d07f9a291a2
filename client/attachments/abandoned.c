/* Deletes the objects of canceled and failed uploads from the server, where they would count
 * against the account's quota until they expire. The table `abandoned_objects` lists them. */
#include "base/alloc.h"
#include "client/attachments/abandoned.h"
#include "client/attachments/module.h"
#include "client/attachments/transfers.h"
#include "client/attachments/tus.h"

#define RETRY_MS 60000

struct deletion {
	struct runtime_op op;
	uint8_t object[16];
};

struct abandoned {
	struct runtime_op *deletion; /* of an abandoned object, or NULL */
	bool deletion_failed;	     /* the next one waits for deletion_retry */
	struct retry deletion_retry;
};

struct abandoned *abandoned_new(void)
{
	return xcalloc(1, sizeof(struct abandoned));
}

bool abandoned_is_deleting(struct quipu *q)
{
	return q->attachments->abandoned->deletion != NULL;
}

void abandoned_stop(struct quipu *q)
{
	if (abandoned_is_deleting(q))
		runtime_op_succeed(q->attachments->abandoned->deletion);
}

void abandoned_add(struct quipu *q, const struct pending_upload *upload)
{
	for (const struct pending_upload_file *f = upload->file; f < upload->file + upload->n; f++)
		if (f->created)
			db_exec(q->db, "INSERT OR IGNORE INTO abandoned_objects VALUES(?)", "b",
				DB_BLOB(f->attachment.object, sizeof f->attachment.object));
}

static void release(struct runtime_op *op)
{
	op->q->attachments->abandoned->deletion = NULL;
	attachments_wake(op->q);
}

static void on_response(struct runtime_op *op, const struct runtime_response *r)
{
	struct abandoned *a = op->q->attachments->abandoned;
	struct deletion *d = (struct deletion *)op;
	bool refused = tus_is_from_gateway(r->http) && r->status < 500 && r->status != 429;

	a->deletion_failed = r->status != 204 && !refused;
	a->deletion_retry = attachments_retry_after(op->q, RETRY_MS);
	if (!a->deletion_failed)
		db_exec(op->q->db, "DELETE FROM abandoned_objects WHERE object = ?", "b",
			DB_BLOB(d->object, sizeof d->object));
	runtime_op_succeed(op);
}

static bool first_object(struct quipu *q, uint8_t object[16])
{
	sqlite3_stmt *s = db_query(q->db, "SELECT object FROM abandoned_objects", "");
	bool found = db_step(q->db, s) && db_blob(s, 0).len == 16;

	if (found)
		memcpy(object, db_blob(s, 0).data, 16);
	db_done(s);
	return found;
}

bool abandoned_retry_is_due(struct quipu *q)
{
	struct abandoned *a = q->attachments->abandoned;

	return a->deletion_failed && attachments_may_retry(q, &a->deletion_retry);
}

void abandoned_delete_next(struct quipu *q)
{
	static const struct runtime_op_type type = { .size = sizeof(struct deletion),
						     .needs = RUNTIME_ACTIVE,
						     .release = release };
	struct abandoned *a = q->attachments->abandoned;
	struct deletion *d;
	uint8_t object[16];
	char path[64];

	if (abandoned_retry_is_due(q))
		a->deletion_failed = false;
	if (a->deletion || a->deletion_failed || !first_object(q, object))
		return;
	d = runtime_op_start(q, &type, NULL);
	if (!d)
		return;
	a->deletion = &d->op;
	memcpy(d->object, object, sizeof object);
	tus_object_path(path, object);
	runtime_op_request(&d->op,
			   &(struct runtime_request){ .method = "DELETE",
						      .path = path,
						      .headers = TUS_VERSION_HEADER,
						      .repeatable = true },
			   on_response);
}
