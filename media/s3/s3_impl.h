/* Private declarations of the S3 store: s3.c implements the store operations, s3_put.c
 * implements uploads, and s3_request.c signs, sends and retries single requests. s3_blocking.c
 * sends such requests for command-line tools. */
#ifndef QUIPU_MEDIA_S3_S3_IMPL_H
#define QUIPU_MEDIA_S3_S3_IMPL_H

#include "base/crypto/hash.h"
#include "base/list.h"
#include "base/os/fetch.h"
#include "media/s3/s3.h"
#include "media/s3/s3_xml.h"
#include "media/s3/sigv4.h"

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
	char cluster[33];     /* cluster ID in hex */
	bool owner_verified;  /* PREFIX/media.id names this cluster */
	struct list jobs;     /* all jobs, including cancelled ones that are cleaning up */
	struct list retrying; /* jobs that are waiting to retry */
	void *timer;	      /* uv_timer_t */
	unsigned n_jobs;
	uint64_t requests, failed, retries;
	/* First failure of the outage (0 if none); latest failure. */
	uint64_t down_since_ms, failed_ms;
	bool down; /* the outage has been logged */
	char last_error[ERR_MSG_MAX];
};

struct s3_job;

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
	/* `status` is the HTTP status, or 0 if the request failed with job->err. */
	void (*done)(struct s3_job *job, unsigned status, const struct buf *body);
};

/* The state of one store call. */
struct s3_job {
	struct list link, retry_link;
	struct s3 *s3;
	struct media_store_call *call;	   /* NULL after cancellation */
	void (*start)(struct s3_job *job); /* runs once bucket ownership is verified */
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
	/* GET. */
	uint64_t offset, end;  /* next offset to receive; end of the range, exclusive */
	struct buf read_ahead; /* data received while the caller is paused */
	bool caller_ready;     /* the caller accepts more data */
	bool in_callback;      /* the caller's part() is running */
	bool received_all;     /* only `read_ahead` remains to be delivered */
	char range[64];	       /* value of the Range header */
	/* LIST, and the listing of abandoned multipart uploads. */
	struct s3_page page;
	char after[S3_TEXT_MAX]; /* the listing's start-after key, or its prefix */
	char max_keys[8];
	size_t page_at, id_at; /* read offsets in page.keys and page.ids */
	void (*on_uploads_aborted)(struct s3_job *job);
	/* PUT. */
	struct disk_work work;
	bool working, finished; /* an I/O worker is using the job; free it afterwards */
	int fd;
	uint64_t size;			/* of the file */
	uint64_t part_offset, part_len; /* the range of the file that the current part covers */
	uint64_t read_offset;		/* next offset to read from the file */
	uint64_t io_offset; /* the worker's read offset, unaffected by a concurrent retry */
	size_t io_len;
	uint8_t digest[32];
	uint8_t *chunk;
	size_t chunk_len, sent; /* bytes in `chunk`; bytes of it already sent */
	bool stale;		/* the read in progress belongs to an earlier attempt */
	int io_status;		/* status of the worker's last task */
	struct err io_err;
	bool aborting; /* aborting the multipart upload; the call then fails with `status` */
	int status;
	struct err abort_cause;
	struct digest *hash, *part_hash;	   /* of the whole object; of the current part */
	char digest_hex[S3_HEX], part_hex[S3_HEX]; /* the results of these two hashes */
	char number[8];				   /* `part` in decimal */
	/* Upload ID; ETags of the parts; CompleteMultipartUpload body. */
	struct buf upload_id, etags, complete_body;
	unsigned part; /* number of the current part, from 1 */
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

/* Completes the call and frees the job. If `status` is not 0, job->err describes the failure. */
void s3_finish(struct s3_job *job, int status);

/* Resets job->request and returns it for the caller to fill in. */
struct s3_request *s3_begin_request(struct s3_job *job, const char *method, const char *name,
				    void (*done)(struct s3_job *job, unsigned status,
						 const struct buf *body));

/* Like s3_begin_request(), for the page of the prefix's listing that follows job->after. */
void s3_begin_list(struct s3_job *job,
		   void (*done)(struct s3_job *job, unsigned status, const struct buf *body));

/* Like s3_begin_request(), for the completion of the job's multipart upload. */
void s3_begin_complete(struct s3_job *job, const char *name,
		       void (*done)(struct s3_job *job, unsigned status, const struct buf *body));

/* Appends the ETag of the current response to job->etags. Returns false if it is invalid. */
bool s3_record_etag(struct s3_job *job);

/* Frees the memory that a job owns, but not the job itself. */
void s3_job_release(struct s3_job *job);

/* Adds a query parameter to the current request. */
void s3_add_query(struct s3_job *job, const char *name, const char *value);

/* Reads the object's size and digest from the response headers. Returns false if either is
 * missing. */
bool s3_parse_object_headers(struct s3_job *job, uint64_t *size, uint8_t digest[32]);

/* Aborts the object's unfinished multipart uploads, then calls done(). */
void s3_abort_uploads(struct s3_job *job, void (*done)(struct s3_job *job));

/* Starts a PUT. */
void s3_put(struct s3_job *job);

/* Cancels a PUT. Returns true if the job lives on to abort its multipart upload. */
bool s3_put_cancel(struct s3_job *job);

#endif
