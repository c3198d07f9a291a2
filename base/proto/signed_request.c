/* Signs and verifies REST requests with a device's auth key. */
#include "base/proto/signed_request.h"
#include "base/crypto/hash.h"

static void encode_signed_bytes(struct buf *out, const struct signed_request *request)
{
	sign_u64(out, request->account);
	sign_u32(out, request->device);
	buf_put(out, request->challenge, CHALLENGE_LEN);
	sha256(request->body_len ? request->body : "", request->body_len,
	       buf_extend(out, SHA256_LEN));
	buf_printf(out, "%s %s", request->method, request->target);
}

void signed_request_sign(uint8_t signature[SIGN_LEN], const struct signed_request *request,
			 const struct sign_key *key)
{
	struct buf b = BUF_INIT;

	encode_signed_bytes(&b, request);
	sign_message(signature, SIGN_REQUEST, b.data, b.len, key);
	buf_release(&b);
}

bool signed_request_verify(const uint8_t signature[SIGN_LEN], const struct signed_request *request,
			   const uint8_t key[SIGN_PUBLIC_LEN])
{
	struct buf b = BUF_INIT;
	bool valid;

	encode_signed_bytes(&b, request);
	valid = sign_verify(signature, SIGN_REQUEST, b.data, b.len, key);
	buf_release(&b);
	return valid;
}
