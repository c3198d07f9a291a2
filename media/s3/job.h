/* An S3 job: a chain of signed HTTP requests to one bucket, each retried after transient failures.
 * The operations of the store and the blocking client are built on it. */
#ifndef QUIPU_MEDIA_S3_JOB_H
#define QUIPU_MEDIA_S3_JOB_H

#include "base/crypto/hash.h"
#include "base/list.h"
#include "base/os/fetch.h"
#include "media/s3/s3.h"
#include "media/s3/sigv4.h"
#include "media/s3/xml.h"

#define S3_HEX (2 * SHA256_LEN + 1) /* size of a SHA-256 in hex, with its NUL */
#define S3_EMPTY_SHA256 "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
#define S3_DIGEST_HEADER "x-amz-meta-sha256"
#define S3_LIST_BYTES (2u << 20) /* limit of a listing response: 1,000 URL-encoded keys */
#define S3_CHUNK (128u << 10)	 /* buffer size for file reads and downloads */

struct s3 {
	struct media_store store; /* must be first */
	struct s3_config config;
	struct s3_key key;
	struct fetch *fetch;
	struct io_workers *workers;
	struct clock *clock;
	struct rand *rand;
	char cluster[33];	 /* cluster ID in hex */
	char marker_hex[S3_HEX]; /* SHA-256 of `cluster` */
	bool owner_verified;	 /* PREFIX/media.id names this cluster */
	struct list jobs;	 /* all jobs, including cancelled ones that are cleaning up */
	struct list retrying;	 /* jobs that are waiting to retry */
	void *timer;		 /* uv_timer_t */
	unsigned n_jobs;
	uint64_t requests, failed, retries;
	/* First failure of the outage (0 if none); latest failure. */
	uint64_t down_since_ms, failed_ms;
	bool down; /* the outage has been logged */
	char last_error[ERR_MSG_MAX];
};

struct s3_job;

/* `status` is the HTTP status, or 0 if the request failed with job->err. */
typedef void (*s3_response_cb)(struct s3_job *job, unsigned status, const struct buf *body);

/* One HTTP request. Its strings are borrowed until done() is called. */
struct s3_request {
	const char *method;
	const char *name; /* key without the prefix, or NULL for the bucket itself */
	struct sigv4_pair query[6], headers[6];
	unsigned n_query, n_headers;
	const char *payload_hash; /* SHA-256 of the body in hex, or NULL for an empty body */
	const void *body;
	uint64_t len;
	size_t (*read_body)(struct fetch_req *r, void *to, size_t n); /* streams the request body */
	/* Receives the response body in pieces. May be NULL. */
	enum fetch_action (*part)(struct fetch_req *r, const void *p, size_t n);
	size_t response_max; /* as in struct fetch_req */
	/* 0 selects the configured timeout. Any other value marks a slow operation, for which
	 * S3 may send status 200 at once and an error in the body later. */
	uint32_t timeout_ms;
	/* Called before each attempt to reset the transfer. May be NULL. */
	void (*before_attempt)(struct s3_job *job);
	s3_response_cb done;
	void *arg; /* for the callbacks */
};

/* One kind of store call. Only start() is required. */
struct s3_operation {
	size_t state_size;
	void (*start)(struct s3_job *job);   /* runs once bucket ownership is verified */
	bool (*cancel)(struct s3_job *job);  /* true: the operation finishes the job later */
	void (*release)(struct s3_job *job); /* frees what the state owns, even before start() */
};

/* The state of one store call. */
struct s3_job {
	struct list link, retry_link;
	struct s3 *s3;
	struct media_store_call *call; /* NULL after cancellation */
	const struct s3_operation *operation;
	void *state; /* private to the operation; starts zeroed */
	/* An I/O worker or the caller's part() is using the job, so s3_finish() does not free it.
	 * The operation must call s3_finish() again afterwards. */
	bool in_use;
	bool finished;
	char name[MEDIA_NAME_SIZE];
	struct err err;
	/* The current request. */
	struct s3_request request;
	struct fetch_req http;
	struct buf url, headers; /* the URL; the NUL-terminated header lines */
	uint64_t retry_at_ms, deadline_ms;
	unsigned attempts;
	bool progressed; /* this attempt has received object data */
	bool fatal;	 /* part() set `err`, and a retry would not help */
};

/* Sends job->request, retrying transient failures. Its done() runs after this call returns. */
void s3_send(struct s3_job *job);

/* Calls the request's done() with status 0 from the event loop. Its method must be NULL. */
void s3_fail_async(struct s3_job *job);

/* Create and destroy the retry timer. */
void s3_timer_open(struct s3 *s, void *loop);
void s3_timer_close(struct s3 *s);

/* Cancels the current request or its pending retry. */
void s3_cancel_request(struct s3_job *job);

/* Describes a failed response in job->err, prefixed with `context`. Returns the error code. */
int s3_set_response_error(struct s3_job *job, unsigned status, const struct buf *body,
			  const char *context);

/* The same for a request about the job's object, with ERR_NOT_FOUND if it does not exist. */
int s3_set_lookup_error(struct s3_job *job, unsigned status, const struct buf *body);

/* Completes the call and frees the job. If `status` is not 0, job->err describes the failure. */
void s3_finish(struct s3_job *job, int status);

/* Resets job->request and returns it for the caller to fill in. */
struct s3_request *s3_begin_request(struct s3_job *job, const char *method, const char *name,
				    s3_response_cb done);

/* Like s3_begin_request(), for the page that follows the key `after` in the listing of the keys
 * that start with `prefix`. Both are borrowed. */
void s3_begin_list(struct s3_job *job, const char *prefix, const char *after, s3_response_cb done);

/* Frees the buffers of the job's requests, but not the job itself. */
void s3_job_release(struct s3_job *job);

/* Adds a query parameter to the current request. */
void s3_add_query(struct s3_job *job, const char *name, const char *value);

#endif
