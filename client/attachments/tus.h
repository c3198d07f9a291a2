/* The client state machine of a tus 1.0 resumable upload, with the creation extension
 * (https://tus.io/protocols/resumable-upload). The caller performs the HTTP requests.
 *
 *   CREATE  POST creates the upload, then SEND.
 *   SEND    PATCH sends up to patch_max bytes, and is repeated until DONE. After a timeout, an
 *           offset conflict, a transient error or a proxy's 413, QUERY.
 *   QUERY   HEAD obtains the server's offset, then SEND or DONE.
 *
 * If the server has discarded the upload (404, 410 or 422), it restarts at CREATE. A permanent
 * error from the gateway leads to REJECTED.
 *
 * Only the object ID needs to be persisted, because a restarted client begins with QUERY. The
 * checksum extension is not used, because the server verifies the digest of the complete
 * object. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_TUS_H
#define QUIPU_CLIENT_ATTACHMENTS_TUS_H

#include "base/crypto/hash.h"
#include "base/rand.h"
#include "client/http/http.h"

#define TUS_PATH "/v1/media"
#define TUS_VERSION_HEADER "Tus-Resumable: 1.0.0\r\n"
#define TUS_RETRY_MIN_MS 500   /* first backoff after a failed request */
#define TUS_RETRY_MAX_MS 30000 /* limit of the backoff, which doubles until progress */
#define TUS_RESTARTS_MAX 3     /* restarts after the server discarded the upload */
#define TUS_PATCH_MIN 65536    /* a PATCH that a proxy refuses is halved down to this size */

enum tus_state { TUS_CREATE, TUS_QUERY, TUS_SEND, TUS_DONE, TUS_REJECTED };

struct tus {
	enum tus_state state;
	uint64_t len;		    /* object size in bytes */
	uint8_t digest[SHA256_LEN]; /* SHA-256 of the object */
	uint8_t object[16];	    /* ID assigned by the server on creation */
	uint64_t offset;	    /* bytes confirmed by the server */
	size_t patch_max;	    /* bytes per PATCH */
	uint64_t wait_ms;	    /* delay before the next request */
	char problem[48];	    /* problem name of the last error response */
	char replaces[34];	    /* see tus_replace() */
	bool backup;		    /* the object is part of the account's backup */
	struct rand *rand;
	unsigned tries, restarts;
	char path[64], headers[320], key[64]; /* storage for the current request */
};

/* Starts a new upload if `object` is NULL, and otherwise resumes that upload. */
void tus_init(struct tus *t, uint64_t len, const uint8_t digest[SHA256_LEN], const uint8_t *object,
	      struct rand *r);

/* Makes a new upload differ from the deleted `object` with the same bytes. The server derives the
 * ID from the idempotency key, so devices that replace the same object share one upload. */
void tus_replace(struct tus *t, const uint8_t object[16]);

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

/* Returns true for an object or an RFC 9457 problem, as opposed to NULL or the page of a proxy or
 * a captive portal. No other response may end a transfer for good. */
bool tus_is_from_gateway(const struct client_response *response);
/* Returns true if the Content-Type starts with `type`. */
bool tus_has_type(const struct client_response *response, const char *type);

/* Extracts the name of an RFC 9457 problem, such as "quota" from "/problems/quota". Falls back
 * to "http-" followed by the status code. */
void tus_problem(char *name, size_t size, const struct client_response *response);

#endif
