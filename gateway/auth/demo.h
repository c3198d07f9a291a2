/* Demo logins, which exist only with web.development.
 *
 * The web app registers one of two fictional phone numbers in the ordinary way. A client that
 * presents the secret in demo.key, a file in the data directory, may read the verification codes
 * of those two numbers. It gains nothing else. */
#ifndef QUIPU_GATEWAY_AUTH_DEMO_H
#define QUIPU_GATEWAY_AUTH_DEMO_H

#include "gateway/auth/sms.h"

#define DEMO_KEY_LEN 32 /* hex digits */

struct demo;
struct rand;

/* Reads demo.key in `data_dir`, and creates it if it is missing. The caller frees *out, even after
 * an error. */
int demo_open(struct demo **out, const char *data_dir, struct rand *rand, struct err *e);

/* Remembers the code if `m` goes to a demo number. Accepts a NULL `demo`. */
void demo_record_code(struct demo *demo, const struct sms *m);

/* Returns the latest code of `number`, or "" if none was sent. Returns NULL if `key` is wrong or
 * `number` is not a demo number. */
const char *demo_code(const struct demo *demo, const char *key, const char *number);

#endif
