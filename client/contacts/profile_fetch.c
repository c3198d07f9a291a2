/* Requests and decrypts profiles. See profile_fetch.h. */
#include "client/contacts/profile_fetch.h"

#include <inttypes.h>
#include <stdio.h>

void profile_request(struct runtime_op *op, uint64_t account,
		     void (*done)(struct runtime_op *op, const struct runtime_response *r))
{
	char path[40];

	snprintf(path, sizeof path, "/v1/profile/%016" PRIx64, account);
	runtime_op_request(op, &(struct runtime_request){ .method = "GET", .path = path }, done);
}

bool profile_read_response(const struct runtime_response *r, uint64_t account,
			   const uint8_t key[PROFILE_KEY_LEN], struct remote_profile *remote)
{
	struct buf blob = BUF_INIT;
	bool valid = r->ok && json_get_buf(json_object_get(r->json, "profile"), &blob) &&
		     !profile_decrypt(key, account, buf_bytes(&blob), &remote->profile,
				      &remote->signer, &remote->storage);

	buf_release(&blob);
	return valid;
}

struct group_identity profile_pinned_identity(struct quipu *q, uint64_t account)
{
	struct group_identity identity;
	struct sessions_peer_info pinned;

	runtime_read_keys(q, account, &pinned);
	memcpy(identity.fingerprint, pinned.fingerprint, sizeof identity.fingerprint);
	identity.list_epoch = pinned.epoch;
	return identity;
}
