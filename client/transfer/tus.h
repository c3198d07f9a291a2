/* The client state machine of a tus 1.0 resumable upload, with the creation extension
 * (https://tus.io/protocols/resumable-upload). The caller performs the HTTP requests.
 *
 *   CREATE  POST creates the upload, then SEND.
 *   SEND    PATCH sends the remaining bytes, then DONE. After a timeout, an offset conflict
 *           or a transient error, QUERY.
 *   QUERY   HEAD obtains the server's offset, then SEND or DONE.
 *
 * If the server has discarded the upload (404, 410 or 422), it restarts at CREATE. A permanent
 * error leads to REJECTED.
 *
 * Only the object ID needs to be persisted, because a restarted client begins with QUERY. The
 * checksum extension is not used, because the server verifies the digest of the complete
 * object. */
#ifndef QUIPU_CLIENT_TRANSFER_TUS_H
#define QUIPU_CLIENT_TRANSFER_TUS_H

#include "base/crypto/hash.h"
#include "base/rand.h"
#include "client/http/http.h"

#define TUS_PATH "/v1/media"
#define TUS_VERSION_HEADER "Tus-Resumable: 1.0.0\r\n"
#define TUS_RETRY_MIN_MS 500   /* first backoff after a failed request */
#define TUS_RETRY_MAX_MS 30000 /* limit of the backoff, which doubles until progress */
#define TUS_RESTARTS_MAX 3     /* restarts after the server discarded the upload */

enum tus_state { TUS_CREATE, TUS_QUERY, TUS_SEND, TUS_DONE, TUS_REJECTED };

struct tus {
	enum tus_state state;
	uint64_t len;		    /* object size in bytes */
	uint8_t digest[SHA256_LEN]; /* SHA-256 of the object */
	uint8_t object[16];	    /* ID assigned by the server on creation */
	uint64_t offset;	    /* bytes confirmed by the server */
	uint64_t wait_ms;	    /* delay before the next request */
	char problem[48];	    /* problem name of the last error response */
	struct rand *rand;
	unsigned tries, restarts;
	char path[64], headers[320], key[24]; /* storage for the current request */
};

/* Starts a new upload if `object` is NULL, and otherwise resumes that upload. */
void tus_init(struct tus *t, uint64_t len, const uint8_t digest[SHA256_LEN], const uint8_t *object,
	      struct rand *r);

/* Fills in the next request, except for its token. It is valid until the response. In SEND the
 * caller streams body_len bytes starting at t->offset. Do not call this in DONE or REJECTED. */
void tus_next_request(struct tus *t, struct client_request *request);

/* Advances the state machine. `response` is NULL if none was received. The caller must wait
 * t->wait_ms before the next request. */
void tus_on_response(struct tus *t, const struct client_response *response);

/* Returns the delay before retry number `retry`, counted from 0. It honors a plausible Retry-After
 * value, which is 0 if there is none. */
uint64_t tus_retry_delay_ms(unsigned retry, uint64_t retry_after_s, struct rand *rand);

/* Formats "/v1/media/" followed by the object ID in hex. */
void tus_object_path(char path[64], const uint8_t object[16]);

/* Extracts the name of an RFC 9457 problem, such as "quota" from "/problems/quota". Falls back
 * to "http-" followed by the status code. */
void tus_problem(char *name, size_t size, const struct client_response *response);

#endif
