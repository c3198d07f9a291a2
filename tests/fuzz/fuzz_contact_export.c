/* Fuzzes the decoder of exported contact records, and through it those of profiles, which a
 * malicious contact controls, and of group info. An accepted profile must re-encode to the same
 * bytes. The input also serves as the signed plaintext of a profile. */
#include "base/assert.h"
#include "client/history/contact_records.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct profile_signer signer;
	struct exported_record r;

	profile_verify(&r.profile, &signer, bytes_of(data, size));
	if (!exported_record_decode(&r, bytes_of(data, size)))
		return 0;
	if (r.type == EXPORTED_PROFILE) {
		profile_encode(&r.profile, &out);
		AN(out.len < size && memcmp(out.data, data + size - out.len, out.len) == 0);
	} else if (r.type == EXPORTED_GROUP) {
		AN(r.details.title.len <= CONTENT_TITLE_MAX &&
		   r.details.picture.len <= CONTENT_PICTURE_MAX &&
		   r.details.description.len <= CONTENT_DESCRIPTION_MAX);
	}
	buf_release(&out);
	return 0;
}
