/* Private declarations of the S3 store: s3.c implements the store operations, s3_put.c
 * implements uploads, and s3_request.c signs, sends and retries single requests. */
#ifndef QUIPU_MEDIA_STORE_S3_IMPL_H
#define QUIPU_MEDIA_STORE_S3_IMPL_H

#include "base/os/fetch.h"
#include "base/crypto/hash.h"
#include "base/list.h"
#include "media/store/s3.h"
#include "media/store/s3_xml.h"
#include "media/store/sigv4.h"

#define S3_HEX (2 * SHA256_LEN + 1)
#define S3_EMPTY "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
#define S3_META "x-amz-meta-sha256"
#define S3_LIST_BYTES (2u << 20) /* limit of a listing response: 1,000 URL-encoded keys */
#define S3_CHUNK (128u << 10)	 /* buffer size for file reads and downloads */

struct s3 {
	struct media_store store; /* must be first */
	struct s3_place place;
	struct s3_key key;
	struct fetch *fetch;
	struct lanes *lanes;
	struct clock *clock;
	struct rand *rand;
	char cluster[33];    /* cluster ID in hex */
	bool ours;	     /* PREFIX/media.id names this cluster */
	struct list trips;   /* all jobs, including cancelled ones that are cleaning up */
	struct list resting; /* jobs that are waiting to retry */
	void *timer;	     /* uv_timer_t */
	unsigned n_trips;
	uint64_t requests, failed, again;
	/* First failure of the outage (0 if none); latest failure. */
	uint64_t down_since_ms, failed_ms;
	bool down; /* the outage has been logged */
	char why[ERR_MSG_MAX];
};

struct trip;

/* One HTTP request. Its strings are borrowed until done() is called. */
struct ask {
	const char *method;
	const char *name; /* key without the prefix, or NULL for the bucket itself */
	struct sigv4_pair query[6], fields[6];
	unsigned n_query, n_fields;
	const char *payload; /* SHA-256 of the body in hex, or NULL for an empty body */
	const void *body;
	uint64_t len;
	size_t (*give)(struct fetch_req *r, void *to, size_t n);
	enum fetch_part (*part)(struct fetch_req *r, const void *p, size_t n);
	size_t answer_max;
	/* 0 selects the configured timeout. Any other value marks a slow operation, for which
	 * S3 may send status 200 at once and an error in the body later. */
	uint32_t timeout_ms;
	/* Called before each attempt to reset the transfer. May be NULL. */
	void (*before)(struct trip *job);
	/* `status` is the HTTP status, or 0 if the request failed with job->err. */
	void (*done)(struct trip *job, unsigned status, const struct buf *body);
};

/* The state of one store call. */
struct trip {
	struct list link, rest;
	struct s3 *s3;
	struct media_store_call *c;	 /* NULL after cancellation */
	void (*first)(struct trip *job); /* runs once bucket ownership is verified */
	char name[MEDIA_NAME];
	struct err err;
	/* The current request. */
	struct ask ask;
	struct fetch_req req;
	struct buf line, text; /* the URL; the NUL-terminated header lines */
	uint64_t again_ms, until_ms;
	unsigned tries;
	bool moved;    /* this attempt has received object data */
	bool given_up; /* part() set `err`, and a retry would not help */
	/* GET. */
	uint64_t at, end; /* next offset to receive; end of the range, exclusive */
	struct buf ahead;
	bool go, inside, whole;
	char range[64];
	/* LIST, and the listing of abandoned multipart uploads. */
	struct s3_page page;
	char after[S3_TEXT_MAX];
	char many[8];
	size_t page_at, id_at;
	void (*tidied)(struct trip *job);
	/* PUT. */
	struct disk_work work;
	bool working, over; /* an I/O worker is using the job; free it afterwards */
	int fd;
	uint64_t size, part_at, part_len, read_at;
	uint64_t job_at; /* the worker's read offset, unaffected by a concurrent retry */
	size_t job_len;
	uint8_t digest[32];
	uint8_t *chunk;
	size_t have, sent; /* bytes in `chunk`; bytes of it already sent */
	bool stale;	   /* the read in progress belongs to an earlier attempt */
	int result;	   /* status of the worker's last task */
	struct err lane_err;
	bool leaving; /* aborting the multipart upload; the call then fails with `status` */
	int status;
	struct err left_err;
	struct digest *hash, *part_hash; /* of the whole object; of the current part */
	char digest_hex[S3_HEX], part_hex[S3_HEX], number[8];
	/* Upload ID; ETags of the parts; CompleteMultipartUpload body. */
	struct buf id, tags, list;
	unsigned part;
};

/* Sends job->request, retrying transient failures. Its done() runs after this call returns. */
void s3_send(struct trip *job);

/* Calls the request's done() with status 0 from the event loop. Its method must be NULL. */
void s3_later(struct trip *job);

/* Create and destroy the retry timer. */
void s3_timer_open(struct s3 *s, void *loop);
void s3_timer_close(struct s3 *s);

/* Cancels the current request or its pending retry. */
void s3_hush(struct trip *job);

/* Describes a failed response in job->err, prefixed with `context`. Returns the error code. */
int s3_refused(struct trip *job, unsigned status, const struct buf *body, const char *context);

/* Completes the call and frees the job. If `status` is not 0, job->err describes the failure. */
void s3_finish(struct trip *job, int status);

/* Resets job->request and returns it for the caller to fill in. */
struct ask *s3_ask(struct trip *job, const char *method, const char *name,
		   void (*done)(struct trip *job, unsigned status, const struct buf *body));

/* Adds a query parameter to the current request. */
void s3_query(struct trip *job, const char *name, const char *value);

/* Reads the object's size and digest from the response headers. Returns false if either is
 * missing. */
bool s3_object(struct trip *job, uint64_t *size, uint8_t digest[32]);

/* Aborts the object's unfinished multipart uploads, then calls done(). */
void s3_tidy(struct trip *job, void (*done)(struct trip *job));

/* Starts a PUT. */
void s3_put(struct trip *job);

/* Cancels a PUT. Returns true if the job lives on to abort its multipart upload. */
bool s3_put_left(struct trip *job);

#endif
