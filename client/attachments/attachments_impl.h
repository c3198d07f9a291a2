/* The functions that the files of the attachments module provide to each other.
 *
 *   module.c     the hooks, timers and progress events
 *   catalog.c    the `attachments` table, which links messages to files
 *   files.c      the `files` table, the open files, and the deletion of unused ones
 *   limits.c     what other accounts can make this device download, upload and store
 *   sending.c    encrypts the files of a new message, and waits for their upload
 *   uploads.c    uploads the files of pending messages, and queues those messages
 *   abandoned.c  deletes the objects of canceled and failed uploads from the server
 *   put.c        uploads one file, with tus.c
 *   downloads.c  downloads files, automatically or for a reader
 *   reading.c    decrypts a file for the application
 *   recovery.c   asks other devices for the files that the server has deleted, and answers them
 *
 * Every transfer is an operation of the runtime whose progress is in the database and in its file,
 * so it can be abandoned at any time. The callbacks of a request only move bytes and record the
 * outcome; everything else happens in poll(). */
#ifndef QUIPU_CLIENT_ATTACHMENTS_ATTACHMENTS_IMPL_H
#define QUIPU_CLIENT_ATTACHMENTS_ATTACHMENTS_IMPL_H

#include "base/map.h"
#include "client/attachments/attachments.h"
#include "client/attachments/tus.h"
#include "client/runtime/modules.h"

#define MIB (1ull << 20)
#define DAY_MS 86400000ull
/* Bytes that one operation encrypts, decrypts or hashes per runtime_run(), so that messages wait
 * for at most a few milliseconds. */
#define SLICE_BYTES MIB

/* The wait before a request is repeated. It ends early when the device has reconnected. */
struct retry {
	uint64_t due_us;
	unsigned connections;
};

struct attachments {
	/* module.c: the earliest time that the current run, and the last one, have waited for. */
	uint64_t waited_us, deadline_us;
	unsigned connections;	   /* counts the times that the device has come online */
	unsigned dead_connections; /* counts the times that the engine has found one */

	struct list files; /* struct local_file */
	bool collect_due;  /* there may be unused files */

	struct list sendings, uploads;
	struct map upload_failures; /* struct quipu_error, by the ID of the upload */
	uint64_t uploads_version;
	bool uploads_due; /* an upload may be ready to start */

	struct runtime_op *deletion; /* of an abandoned object, or NULL */
	bool deletion_failed;	     /* the next one waits for deletion_retry */
	struct retry deletion_retry;

	struct list downloads, readings;
	bool downloads_due;	/* an automatic download may be ready to start */
	bool queue_empty;	/* no attachment waits for an automatic download */
	bool recheck_due;	/* the consent or the limits may have changed since the last scan */
	uint64_t recheck_us;	/* earliest time of the next scan for that reason */
	uint64_t last_author;	/* of the last automatic download; the others take turns */
	uint64_t full_until_us; /* a write has failed, so automatic downloads pause */
	bool low_reported;	/* the user knows of the current shortage of storage */

	struct list resends;
	bool recovery_due;    /* there may be queries to send or to answer */
	bool queries_held;    /* some wait until the user accepts their conversation */
	uint64_t recovery_ms; /* steady time at which a query or an answer is next due */
};

/* ---- module.c ---------------------------------------------------------------------------- */

/* Returns true if the monotonic time has come. Otherwise, runtime_run() will be called then. A
 * poll() hook must repeat the call in each run for as long as it waits. */
bool attachments_reached(struct quipu *q, uint64_t us);
uint64_t attachments_after_ms(struct quipu *q, uint64_t ms);
struct retry attachments_retry_after(struct quipu *q, uint64_t ms);
/* Like attachments_reached(). True for a zeroed struct. */
bool attachments_may_retry(struct quipu *q, const struct retry *retry);

/* A streamed request. It may take long, so the engine decides whether the network is gone. */
struct stream {
	void *handle;		   /* the host's, or NULL if no request is in progress */
	unsigned dead_connections; /* when it started */
	uint64_t probe_us;	   /* without progress, the engine checks its connection then */
	uint64_t timeout_us;	   /* see stream_on_received() */
};
void stream_start(struct quipu *q, struct stream *s, const struct client_request *request,
		  const struct attachment_stream *callbacks);
void stream_cancel(struct quipu *q, struct stream *s);
/* Postpones the next check of the engine's connection. */
void stream_on_progress(struct quipu *q, struct stream *s);
/* The same for bytes that were stored. From then on the request has a short idle timeout, which is
 * safe on any link because the next request resumes after those bytes. */
void stream_on_received(struct quipu *q, struct stream *s);
/* Call it from poll(). Cancels the request, and returns true, if it has timed out or the engine's
 * connection has died since its start. */
bool stream_cancel_if_dead(struct quipu *q, struct stream *s);

/* Makes the module look for work of any kind. */
void attachments_wake(struct quipu *q);

/* Limits the rate of one transfer's progress events. Zero-initialize it. */
struct progress_meter {
	uint64_t done, time_us; /* of the last event */
};
/* Emits a QUIPU_EVENT_PROGRESS with the other fields of `event`, unless the last one is recent. */
void attachments_report(struct quipu *q, struct progress_meter *meter, struct span name,
			struct quipu_event event);

/* ---- catalog.c --------------------------------------------------------------------------- */

/* How an attachment is being obtained. The numbers are stored, and some appear in SQL text. */
enum fetch_step {
	FETCH_NONE = 0,	   /* the file is on the device, or has not been asked for */
	FETCH_QUEUED = 1,  /* download it, from due_ms on */
	FETCH_EXPIRED = 2, /* the server has deleted it: query the devices that may have it */
	FETCH_QUERIED = 3, /* await an answer, until due_ms */
	FETCH_FAILED = 4,  /* only the user, or a late answer, starts another attempt */
};

struct attachment_row {
	uint64_t id, message, conversation, author;
	uint64_t file;
	uint8_t object[16]; /* the latest that is known, which may differ from the pointer's */
	enum fetch_step step;
	bool wanted;	  /* the user has asked for it, so no limit applies */
	unsigned answers; /* accepted since the user last asked */
	uint64_t due_ms;
	/* Of the file. */
	uint64_t size;
	bool stored;
};

/* Returns false if there is no such attachment. */
bool catalog_get(struct quipu *q, uint64_t id, struct attachment_row *row);
/* Writes the row, and tells the application. */
void catalog_set_step(struct quipu *q, struct attachment_row *row, enum fetch_step step,
		      uint64_t due_ms);
/* Records that a file is complete and durable, or that it has turned out to be damaged. */
void catalog_set_stored(struct quipu *q, uint64_t file, bool stored);

/* ---- files.c ----------------------------------------------------------------------------- */

/* Identifies an object together with its key. */
void files_fingerprint(uint8_t hash[SHA256_LEN], const struct attachment *a);
/* Return the file that holds this attachment's object, or 0. */
uint64_t files_find_fingerprint(struct quipu *q, const uint8_t hash[SHA256_LEN]);
uint64_t files_find(struct quipu *q, const struct attachment *a);
/* Creates an empty file. Without an attachment, it lasts only while it is open. */
uint64_t files_create(struct quipu *q, const struct attachment *a);
/* Makes such a file the complete object of `a`, and keeps it for a pending upload. */
void files_assign(struct quipu *q, uint64_t file, const struct attachment *a, uint64_t upload);
/* Give up a file, or those of a pending upload, unless a message refers to them. */
void files_release(struct quipu *q, uint64_t file);
void files_release_upload(struct quipu *q, uint64_t upload);
/* Deletes some of the unused files. Call it outside a transaction. Returns true to be called
 * again. */
bool files_collect(struct quipu *q);

/* A file that this process uses. All users share one. */
struct local_file;

struct local_file *local_file_open(struct quipu *q, uint64_t file, bool write);
/* Call it from poll() until it returns 0, before any other access. Returns ERR_AGAIN, after which
 * runtime_run() follows, or another error of attachment_host_ops.open(). */
int local_file_ready(struct local_file *f, uint64_t *size, struct err *e);
int local_file_read(struct local_file *f, uint64_t at, void *p, size_t n, struct err *e);
int local_file_write(struct local_file *f, uint64_t at, const void *p, size_t n, struct err *e);
int local_file_clear(struct local_file *f, struct err *e);
int local_file_sync(struct local_file *f, struct err *e);
/* Sets *f to NULL, and accepts that. */
void local_file_close(struct local_file **f);
/* Call it after each commit. */
void local_files_committed(struct quipu *q);

/* ---- limits.c ---------------------------------------------------------------------------- */

enum budget { BUDGET_DOWNLOAD = 1, BUDGET_RESEND = 2 };

/* Returns true for photos, voice notes and small files. */
bool limits_is_automatic(const struct attachment *a);
/* Returns true if the user has accepted this account's messages in this conversation. */
bool limits_has_consent(struct quipu *q, uint64_t conversation, uint64_t account);
/* Returns true if an automatic download may start now. */
bool limits_may_download(struct quipu *q, const struct attachment_row *row);
/* Returns true if `size` more bytes leave enough space for the database. */
bool limits_has_space(struct quipu *q, uint64_t size);
/* Warns once if automatic downloads have paused for lack of space. */
void limits_report_space(struct quipu *q);
/* Returns the steady time from which the account has some of this budget, or 0 if it has now. */
uint64_t limits_exhausted_until(struct quipu *q, enum budget budget, uint64_t account);
void limits_charge(struct quipu *q, enum budget budget, uint64_t account, uint64_t bytes);

/* ---- put.c ------------------------------------------------------------------------------- */

/* The upload of one file. The owner sets the first two fields, and zeroes the rest. */
struct put {
	struct quipu *q;
	void (*on_progress)(struct put *p, uint64_t done); /* optional */
	struct tus tus;
	uint64_t file;
	struct local_file *source;
	struct stream request;
	struct buf token; /* of that request */
	uint64_t offset;  /* of the next byte that it reads */
	struct retry retry;
	bool unreadable, warned;
};

/* Starts or resumes an upload; see tus_init(). */
void put_start(struct put *p, uint64_t file, const struct attachment *a, const uint8_t *object);
/* Call it from poll(). Returns QUIPU_OK when p->tus.object is complete, QUIPU_ERR_BUSY until then,
 * or another error whose message is only the cause. */
int put_poll(struct put *p, struct quipu_error *error);
void put_stop(struct put *p);

/* ---- sending.c and uploads.c ------------------------------------------------------------- */

/* Returns an operation that waits for this upload, or NULL. */
const struct quipu_op *sending_find_op(struct quipu *q, uint64_t upload);
void sending_on_upload_failed(struct quipu *q, uint64_t upload, const struct quipu_error *error);

/* Only in the holder. */
void uploads_poll(struct quipu *q);
void uploads_stop(struct quipu *q);
bool uploads_busy(struct quipu *q);
void uploads_changed(struct quipu *q);

/* ---- abandoned.c ------------------------------------------------------------------------- */

/* Records the objects of an upload whose message will not be sent. */
void abandoned_add(struct quipu *q, const struct pending_upload *upload);
/* Call it from poll(). Returns true if a deletion that has failed should be repeated now. */
bool abandoned_retry_is_due(struct quipu *q);
/* Starts attachments.deletion, unless there is nothing to delete or an attempt has just failed. */
void abandoned_delete_next(struct quipu *q);

/* ---- downloads.c and reading.c ----------------------------------------------------------- */

/* Starts a download for a reader. The file must not be active. Returns false if the message has
 * expired or is corrupt. */
bool downloads_request(struct quipu *q, const struct attachment_row *row, bool first_attempt);
bool downloads_is_active(struct quipu *q, uint64_t file);
/* Only in the holder. */
void downloads_poll(struct quipu *q);
void downloads_stop(struct quipu *q);
bool downloads_busy(struct quipu *q);

/* Returns an operation that waits for this file, or NULL. */
const struct quipu_op *reading_find_op(struct quipu *q, uint64_t file);
void reading_on_download_failed(struct quipu *q, uint64_t attachment,
				const struct quipu_error *error);

/* ---- recovery.c -------------------------------------------------------------------------- */

void recovery_on_record(struct quipu *q, const struct client_record *r, const struct content *c);
/* Writes the row of an attachment whose object the server does not have. */
void recovery_on_expired(struct quipu *q, struct attachment_row *row);
/* The same for an object that does not have the digest of its pointer. */
void recovery_on_wrong_data(struct quipu *q, struct attachment_row *row);
/* Makes sure that the server has a forwarded attachment. */
void recovery_on_forward(struct quipu *q, const struct msgrow *message, const struct attachment *a);
/* Resumes the answers that wait for the download of a file. */
void recovery_on_fetch_ended(struct quipu *q, uint64_t file);
bool recovery_has_other_devices(struct quipu *q);
/* Only in the holder. */
void recovery_poll(struct quipu *q);
void recovery_stop(struct quipu *q);
bool recovery_busy(struct quipu *q);

#endif
