/* One upload by tus 1.0 (https://tus.io/protocols/resumable-upload: the core, creation),
 * sans-I/O: which call comes next, and what its answer means.
 *
 *	        201             204, not all there
 *	CREATE ------> SEND <-----+       HEAD's offset
 *	  ^             | +-------+ <------------------- ASK
 *	  |             | no answer, 409, 423, 460        ^
 *	  |             +---------------------------------+
 *	  |             | 204, all there --> DONE
 *	  +-- 404, 410, 422: the server has it no more -- SEND, ASK
 *	any: refused for good --> REFUSED
 *
 * How far the server is, only the server knows; so nothing needs to be kept but the
 * object's id, and whoever was killed begins with ASK.  A creation whose answer was lost
 * is made again; the server forgets the first one in a day, as nothing comes for it.
 *
 * No Upload-Checksum: the whole has a digest that the server compares in the end, and what
 * is between is TCP's and TLS's. */
#ifndef QUIPU_CLIENT_TRANSFER_TUS_H
#define QUIPU_CLIENT_TRANSFER_TUS_H

#include "base/crypto/hash.h"
#include "base/rand.h"
#include "client/http/http.h"

#define TUS_PATH "/v1/media"
#define TUS_RETRY_MIN_MS 500   /* after a call that came to nothing; doubled each time, */
#define TUS_RETRY_MAX_MS 30000 /* as long as not a byte more gets there */
#define TUS_ANEW_MAX 3	       /* so often one is begun anew that was given up */

enum tus_state { TUS_CREATE, TUS_ASK, TUS_SEND, TUS_DONE, TUS_REFUSED };

struct tus {
	enum tus_state state;
	uint64_t len;		    /* bytes of the object */
	uint8_t digest[SHA256_LEN]; /* and theirs */
	uint8_t object[16];	    /* the server's id of it, from ASK on */
	uint64_t offset;	    /* bytes that the server has, as far as we know */
	uint64_t wait_ms;	    /* before the next call */
	char problem[48];	    /* REFUSED: its name, else of what is waited for */
	struct rand *rand;
	unsigned tries, anew;
	char path[64], fields[320], key[24];
};

/* `object` NULL: it is to be created. */
void tus_init(struct tus *t, uint64_t len, const uint8_t digest[SHA256_LEN], const uint8_t *object,
	      struct rand *r);
/* The next call, without a token; borrowed until the answer.  In SEND the body is
 * body_len bytes of the object, from t->offset on.  Not in DONE and REFUSED. */
void tus_next(struct tus *t, struct request *q);
/* NULL: there was none. */
void tus_answer(struct tus *t, const struct answer *a);

/* "/v1/media/" and 32 hex digits */
void tus_object_path(char path[64], const uint8_t object[16]);
/* The problem's name in an answer of RFC 9457 ("quota" of "/problems/quota"), else
 * "http-" and the status. */
void tus_problem(char *name, size_t size, const struct answer *a);

#endif
