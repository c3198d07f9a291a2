/* Where others give the objects of the origin: a web server over its folder, or a CDN.  Their
 * URLs are signed as nginx's secure_link checks it (docs/operations/nginx-origin.conf), and other web
 * servers and CDNs:
 *
 *	URL/ab/NAME?expires=SECONDS&md5=...
 *	    base64url(MD5("SECONDS" PATH " SECRET")), PATH as it stands in the URL
 *
 * MD5 is what they have.  Whoever breaks it reads ciphertext.  Or, where there is a key ID, as
 * Amazon's CloudFront does, with the canned policy of its developer guide and SHA-256:
 *
 *	URL/ab/NAME?Expires=SECONDS&Key-Pair-Id=ID&Signature=...&Hash-Algorithm=SHA256
 */
#ifndef QUIPU_MEDIA_CDN_SIGNED_URL_H
#define QUIPU_MEDIA_CDN_SIGNED_URL_H

#include "base/buf.h"
#include "base/err.h"

#include <stdbool.h>
#include <stdint.h>

struct site;

/* `url`: of the folder, http or https.  `key`: the file of the secret, a line of 16 to 200
 * letters, digits, '-' and '_'; empty: URLs are not signed.  `key_id`: what CloudFront calls
 * the public key whose private one (RSA, in PEM) is in that file; empty: it is no CloudFront.
 * `flat`: objects are URL/NAME.  ERR_CONFIG; secret_read()'s. */
int site_open(struct site **out, const char *url, const char *key, const char *key_id, bool flat,
	      struct err *e);
void site_free(struct site *s);
/* The secret, from its file; what is in force stays if that is no good. */
int site_reload(struct site *s, struct err *e);
/* Append the URL of an object, good until `until_s` (Unix time). */
void site_url(const struct site *s, const char *name, uint64_t until_s, struct buf *out);

#endif
