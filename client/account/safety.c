/* Safety numbers (client/e2ee/account/safety.h), with which two users verify each other's identity
 * key. */
#include "client/account/account.h"
#include "client/e2ee/account/safety.h"

#include <string.h>

struct fingerprints {
	uint8_t own[SAFETY_HASH], peer[SAFETY_HASH];
};

static int compute_fingerprints(struct quipu *q, uint64_t account, struct sessions_peer_info *peer,
				struct fingerprints *f, struct quipu_error *error)
{
	struct sessions_peer_info own;

	runtime_read_keys(q, q->account, &own);
	runtime_read_keys(q, account, peer);
	if (!own.known || !peer->known)
		return runtime_fail(
			error, QUIPU_ERR_NOT_FOUND, "no-keys",
			"cannot compute the safety number: the encryption keys of %s are "
			"not known",
			own.known ? quipu_name(q, account) : "this account");
	safety_fingerprint(f->own, own.aik, q->account);
	safety_fingerprint(f->peer, peer->aik, account);
	return QUIPU_OK;
}

int quipu_get_safety_number(struct quipu *q, uint64_t account, struct quipu_safety_number *number,
			    struct quipu_error *error)
{
	struct sessions_peer_info peer;
	struct fingerprints f;
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);

	memset(number, 0, sizeof *number);
	if (rv)
		return rv;
	rv = compute_fingerprints(q, account, &peer, &f, error);
	if (!rv) {
		safety_digits(number->digits, f.own, f.peer);
		safety_text(number->code, f.own, f.peer);
		number->verified = peer.verified;
		number->changed = peer.changed;
	}
	return runtime_leave(q, rv, error);
}

static int check_code(struct quipu *q, uint64_t account, const char *code,
		      const struct fingerprints *f, struct quipu_error *error)
{
	int rv = safety_text_check(code, f->own, f->peer);

	if (rv == ERR_CHECKSUM)
		return runtime_fail(
			error, QUIPU_ERR_VERIFY, "differs",
			"safety numbers do not match: this is not %s's code for you, or "
			"someone is intercepting your messages",
			quipu_name(q, account));
	if (rv)
		return runtime_fail(
			error, QUIPU_ERR_INVALID, "code",
			"invalid code: expected the content of a safety number QR code");
	return QUIPU_OK;
}

int quipu_verify(struct quipu *q, uint64_t account, const char *code, struct quipu_error *error)
{
	struct sessions_peer_info peer;
	struct fingerprints f;
	struct err e;
	int rv = runtime_enter(q, RUNTIME_ACCOUNT | RUNTIME_DEVICE, error);

	if (rv)
		return rv;
	rv = compute_fingerprints(q, account, &peer, &f, error);
	if (!rv && code)
		rv = check_code(q, account, code, &f, error);
	if (!rv && sessions_accept_identity(q->sessions, account, true, &e))
		rv = runtime_fail_err(error, &e);
	if (!rv)
		runtime_emit_change(q, QUIPU_EVENT_PROFILE, account);
	return runtime_leave(q, rv, error);
}
