/* The two strings that the user carries between the devices during linking. */
#ifndef QUIPU_CLIENT_ACCOUNT_LINK_TEXT_H
#define QUIPU_CLIENT_ACCOUNT_LINK_TEXT_H

#include "base/crypto/sign.h"
#include "client/e2ee/account/linking.h"

#define LINK_PATH_SIZE 64

/* From the primary device: the account ID (big-endian) and its identity key, in base64url. */
struct link_invitation {
	uint64_t account;
	uint8_t aik[PRIM_KEY];
};

/* From the new device: its QR code (client/e2ee/account/linking.h), "&p=", and in base64url the
 * proof that binds its keys to the invitation's account (devlist_prove()). */
struct link_code {
	struct linking_code qr;
	uint8_t proof[SIGN_LEN];
};

/* Append the text and a terminating NUL. */
void link_invitation_format(struct buf *out, const struct link_invitation *invitation);
void link_code_format(struct buf *out, const struct link_code *code);

/* Return false if the first line of `text` is malformed. */
bool link_invitation_parse(struct link_invitation *invitation, const char *text);
bool link_code_parse(struct link_code *code, const char *text);

/* Writes the URL path of a link request, followed by a short query string. */
void link_format_path(char out[LINK_PATH_SIZE], const uint8_t id[LINKING_ID], const char *query);

#endif
