/* The hooks of libquipu's attachments module, which drive its uploads, downloads and recovery. */
#include "base/alloc.h"
#include "client/attachments/abandoned.h"
#include "client/attachments/catalog.h"
#include "client/attachments/downloads.h"
#include "client/attachments/files.h"
#include "client/attachments/limits.h"
#include "client/attachments/module.h"
#include "client/attachments/recovery.h"
#include "client/attachments/sending.h"
#include "client/attachments/transfers.h"
#include "client/attachments/uploads.h"

#include <stdlib.h>

#define STORAGE_RETRY_MS 1000

static void on_open(struct quipu *q)
{
	struct attachments *a = q->attachments = xcalloc(1, sizeof *a);

	q->attachment_hooks = &catalog_hooks;
	a->abandoned = abandoned_new();
	a->downloads = downloads_new();
	a->limits = limits_new();
	a->recovery = recovery_new();
	a->transfers = transfers_new();
	a->uploads = uploads_new();
	list_init(&a->files);
	list_init(&a->sendings);
	list_init(&a->readings);
}

static void on_close(struct quipu *q)
{
	struct attachments *a = q->attachments;

	/* A program may delete a message and exit without polling. */
	while (files_collect(q))
		continue;
	free(a->abandoned);
	free(a->downloads);
	free(a->limits);
	free(a->recovery);
	free(a->transfers);
	uploads_free(a->uploads);
	free(a);
	q->attachments = NULL;
}

static void on_stopping(struct quipu *q)
{
	uploads_stop(q);
	downloads_stop(q);
	recovery_stop(q);
}

/* After a storage error the operations may not have been polled, so their deadlines are lost. */
static void on_invalidate(struct quipu *q)
{
	struct attachments *a = q->attachments;

	attachments_forget_idleness(q);
	uploads_invalidate(q);
	if (!list_empty(&a->sendings) || !list_empty(&a->readings))
		attachments_reached(q, attachments_after_ms(q, STORAGE_RETRY_MS));
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev,
			const struct content *content)
{
	if (ev->type == DELIVERY_EV_STATE)
		transfers_on_state(q, ev->state);
	if (ev->type == DELIVERY_EV_RECORD && content)
		recovery_on_record(q, ev->record, content);
}

static void on_poll(struct quipu *q)
{
	if (!q->files)
		return;
	if (!runtime_wants_connection(q)) {
		on_stopping(q);
		return;
	}
	uploads_poll(q);
	downloads_poll(q);
	recovery_poll(q);
}

static void on_committed(struct quipu *q)
{
	transfers_committed(q);
	local_files_committed(q);
	if (files_collect(q))
		runtime_wake(q);
}

static bool is_busy(struct quipu *q)
{
	return q->files && (uploads_busy(q) || downloads_busy(q) || recovery_busy(q));
}

static bool has_unsent(struct quipu *q, uint64_t conversation)
{
	return sending_is_staging(q, conversation) || uploads_exist(q, conversation);
}

const struct runtime_module attachments_module = {
	.open = on_open,
	.close = on_close,
	.started = attachments_forget_idleness,
	.stopping = on_stopping,
	.invalidate = on_invalidate,
	.has_unsent = has_unsent,
	.on_delivery = on_delivery,
	.poll = on_poll,
	.committed = on_committed,
	.deadline_us = transfers_deadline_us,
	.busy = is_busy,
};
