/* Builds expiring URLs at which a web server or CDN serves the objects of the origin.
 *
 * The default format is that of nginx secure_link (docs/operations/nginx-origin.conf):
 *
 *   URL/ab/NAME?expires=SECONDS&md5=base64url(MD5(SECONDS + PATH + " " + SECRET))
 *
 * `ab` is the first two digits of NAME. The nginx module supports only MD5, which is acceptable
 * because a forged URL would reveal only ciphertext or a public image. With a key ID, the format
 * is a CloudFront canned policy, signed with RSA and SHA-256:
 *
 *   URL/ab/NAME?Expires=SECONDS&Key-Pair-Id=ID&Signature=...&Hash-Algorithm=SHA256 */
#ifndef QUIPU_MEDIA_CDN_SIGNED_URL_H
#define QUIPU_MEDIA_CDN_SIGNED_URL_H

#include "base/buf.h"
#include "base/err.h"

#include <stdint.h>

struct url_signer;

/* Creates a signer for the base URL `url`. `key` is the path of the key file, or empty for
 * unsigned URLs. If `key_id` is empty, the file holds a secret of 16 to 200 letters, digits,
 * '-' and '_'; otherwise it holds a CloudFront RSA key in PEM. With `flat`, objects are at
 * URL/NAME. Returns 0, ERR_CONFIG or an error from reading the key. */
int url_signer_open(struct url_signer **out, const char *url, const char *key, const char *key_id,
		    bool flat, struct err *e);
void url_signer_free(struct url_signer *s);

/* Reloads the key file. On error, the previous key remains in use. */
int url_signer_reload(struct url_signer *s, struct err *e);

/* Appends the URL of an object, valid until the Unix time expires_s. */
void url_signer_sign(const struct url_signer *s, const char *name, uint64_t expires_s,
		     struct buf *out);

#endif
