/* What the files of the driver share: s3.c has its calls, s3_put.c the longest of them,
 * s3_request.c how a request gets there. */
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
#define S3_LIST_BYTES (2u << 20) /* of a page: 1,000 keys of 1,024 bytes, written as URLs */
#define S3_CHUNK (128u << 10)	 /* read of a file at once, kept of an answer */

struct s3 {
	struct media_store store; /* first */
	struct s3_place place;
	struct s3_key key;
	struct fetch *fetch;
	struct lanes *lanes;
	struct clock *clock;
	struct rand *rand;
	char cluster[33];    /* its id in hex */
	bool ours;	     /* PREFIX/media.id was seen */
	struct list trips;   /* calls that are open, and what still cleans up behind one */
	struct list resting; /* requests that wait for their next try */
	void *timer;	     /* uv_timer_t */
	unsigned n_trips;
	uint64_t requests, failed, again;
	uint64_t down_since_ms, failed_ms; /* 0: it answers; the last failure */
	bool down;			   /* a call was given up, and the log has it */
	char why[ERR_MSG_MAX];
};

struct trip;

/* One request.  Texts are borrowed until done(). */
struct ask {
	const char *method;
	const char *name; /* behind the prefix; NULL: the bucket itself */
	struct sigv4_pair query[6], fields[6];
	unsigned n_query, n_fields;
	const char *payload; /* SHA-256 in hex; NULL: that of nothing */
	const void *body;
	uint64_t len;
	size_t (*give)(struct fetch_req *r, void *to, size_t n);
	enum fetch_part (*part)(struct fetch_req *r, const void *p, size_t n);
	size_t answer_max;
	uint32_t timeout_ms; /* 0: as the place says; else it may say 200 at once, to keep
				    the connection, and an error after minutes */
	/* Before each try: begin again. */
	void (*before)(struct trip *t);
	/* status 0: none, and t->err says why. */
	void (*done)(struct trip *t, unsigned status, const struct buf *answer);
};

/* A call of the store on its way. */
struct trip {
	struct list link, rest;
	struct s3 *s3;
	struct media_store_call *c;    /* NULL: nobody waits for it */
	void (*first)(struct trip *t); /* when the bucket is known to be ours */
	char name[MEDIA_NAME];
	struct err err;
	/* The request */
	struct ask ask;
	struct fetch_req req;
	struct buf line, text; /* URL; fields, each with its NUL */
	uint64_t again_ms, until_ms;
	unsigned tries;
	bool moved;    /* some of the object came since the last try */
	bool given_up; /* part() has said why, and no other try would help */
	/* GET: what came and was not given yet */
	uint64_t at, end; /* next byte from the server; behind the last one */
	struct buf ahead;
	bool go, inside, whole;
	char range[64];
	/* LIST, and uploads that nobody finished */
	struct s3_page page;
	char after[S3_TEXT_MAX];
	char many[8];
	size_t page_at, id_at;
	void (*tidied)(struct trip *t);
	/* PUT */
	struct disk_work work;
	bool working, over; /* a lane has it; nothing else does */
	int fd;
	uint64_t size, part_at, part_len, read_at;
	uint64_t job_at; /* what the lane reads, whatever begins anew meanwhile */
	size_t job_len;
	uint8_t digest[32];
	uint8_t *chunk;
	size_t have, sent; /* of the chunk */
	bool stale;	   /* the chunk that is being read is of another try */
	int result;	   /* the lane's, and why */
	struct err lane_err;
	bool leaving; /* given up, with this status: the upload is being ended */
	int status;
	struct err left_err;
	struct digest *hash, *part_hash; /* of all parts so far; of this one */
	char digest_hex[S3_HEX], part_hex[S3_HEX], number[8];
	struct buf id, tags, list; /* of the upload; of its parts; the request that ends it */
	unsigned part;
};

/* s3_request.c: sends t->ask, and again.  Its done() comes later. */
void s3_send(struct trip *t);
/* t->ask.done() from the loop, without a request. */
void s3_later(struct trip *t);
void s3_timer_open(struct s3 *s, void *loop);
void s3_timer_close(struct s3 *s);
/* No request is under way any more. */
void s3_hush(struct trip *t);
/* The error that an answer means, in t->err; `what` was wanted. */
int s3_refused(struct trip *t, unsigned status, const struct buf *answer, const char *what);
/* s3.c: the end of a call, with what is in t->err when there is a status. */
void s3_finish(struct trip *t, int status);
/* Begins a request of this trip: all zeros but these. */
struct ask *s3_ask(struct trip *t, const char *method, const char *name,
		   void (*done)(struct trip *t, unsigned status, const struct buf *answer));
void s3_query(struct trip *t, const char *name, const char *value);
/* Length and digest of the object that the answer speaks of; false: it is none of ours. */
bool s3_object(struct trip *t, uint64_t *size, uint8_t digest[32]);
/* Uploads of this name that nobody finished end; then tidied(). */
void s3_tidy(struct trip *t, void (*tidied)(struct trip *t));
/* s3_put.c */
void s3_put(struct trip *t);
/* Nobody waits for it any more; true: it has still something to take away. */
bool s3_put_left(struct trip *t);

#endif
