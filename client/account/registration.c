/* Registration by phone number, changing the number, and the registration lock
 * (docs/reference/protocol.md).
 *
 * The server sends a verification code by SMS. Once it has accepted the code, this device posts its
 * public keys, which creates the account or takes it over. A number with a registration lock also
 * requires the PIN. If the account has a backup, the server first returns its root, and changes
 * nothing until the user has opened or declined it. Nothing is stored until the account exists;
 * after a crash before that, the user simply registers again.
 *
 * A change of the number is stored before it is requested, and repeated until the server's response
 * shows whether it was made. There is at most one such change. If the user's operation ends without
 * that response, each audit (monitor.c) and the user's next change begin by repeating it. */
#include "base/alloc.h"
#include "client/account/account.h"
#include "client/e2ee/key_wrap.h"
#include "client/runtime/runtime.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ANSWER_MAX 2048
#define LANGUAGE_MAX 35 /* RFC 5646, section 4.4.1 */
#define CODE_DIGITS 6
#define PIN_MIN 4
#define PIN_MAX 64
#define SALT_SIZE 16
#define CHANGE_TRIES 5 /* requests to change the number, whose outcome is unknown */
#define CHANGE_RETRY_MS 1000

#define PIN_RULE "a PIN must be %d to %d ASCII characters, without spaces"

struct registration {
	char number[QUIPU_NUMBER_SIZE];
	char verification[VERIFICATION_MAX + 1]; /* empty until the server has assigned it */
	bool running;				 /* an operation is using this struct */
	bool verified;				 /* the server has accepted the code */
	bool locked; /* the number has a registration lock with `salt` */
	uint8_t salt[SALT_SIZE];
	/* Repeated attempts send the same keys, and so obtain the same device. */
	struct device_identity identity;
	uint8_t refresh[32];
	enum { BACKUP_UNKNOWN, BACKUP_OFFERED, BACKUP_DECLINED, BACKUP_CHOSEN } backup;
	uint64_t account;      /* of the backup */
	struct buf root, list; /* as the server has offered them */
	struct backup_choice choice;
};

struct register_op {
	struct account_op base;
	void (*on_verified)(struct register_op *op);
	bool auditing;
	char answer[ANSWER_MAX + 1], pin[PIN_MAX + 1], name[QUIPU_NAME_MAX + 1];
	char language[LANGUAGE_MAX + 1];
	bool sent_pin;
	bool sends_earlier; /* the pending change is not the one that this operation has stored */
	unsigned change_tries;
};

void registration_discard(struct account *a)
{
	if (!a->registration)
		return;
	buf_release(&a->registration->root);
	buf_release(&a->registration->list);
	prim_wipe(a->registration, sizeof *a->registration);
	free(a->registration);
	a->registration = NULL;
}

const char *registration_number(const struct account *a)
{
	return a->registration && a->registration->verified ? a->registration->number : "";
}

bool registration_is_running(const struct account *a)
{
	return a->registration && a->registration->running;
}

static struct registration *registration_of(const struct runtime_op *op)
{
	return op->q->account_module->registration;
}

static void release_op(struct runtime_op *op)
{
	if (registration_of(op))
		registration_of(op)->running = false;
	runtime_wake(op->q); /* an audit may be waiting */
}

/* Only printable ASCII is allowed, because every keyboard encodes it identically. */
static bool is_ascii_word(const char *s, size_t min, size_t max)
{
	size_t n;

	for (n = 0; s[n]; n++)
		if (s[n] <= ' ' || s[n] > '~')
			return false;
	return n >= min && n <= max;
}

static int check_can_register(struct quipu *q, struct quipu_op *user)
{
	struct quipu_error error;

	if (runtime_check_replaceable(q, &error))
		return runtime_op_reject(user, error.code, error.name, "%s", error.message);
	return QUIPU_OK;
}

static int check_idle(struct quipu *q, struct quipu_op *user)
{
	if (registration_is_running(q->account_module))
		return runtime_op_reject(user, QUIPU_ERR_BUSY, "busy",
					 "cannot register: a registration is in progress");
	return QUIPU_OK;
}

/* Requests the code (POST) or submits it (PUT). */
static void send_code_request(struct runtime_op *op, const char *method, json_t *body,
			      void (*done)(struct runtime_op *op, const struct runtime_response *r))
{
	char path[VERIFICATION_MAX + 32];
	const struct runtime_request request = {
		.method = method, .path = path, .json = body, .anonymous = true
	};

	snprintf(path, sizeof path, "/v1/verification/%s/code", registration_of(op)->verification);
	runtime_op_request(op, &request, done);
}

/* ---- Requesting the code ----------------------------------------------------------------- */

static void on_code_requested(struct runtime_op *op, const struct runtime_response *r)
{
	if (r->ok)
		runtime_op_succeed(op);
	else if (r->status == 428)
		runtime_op_fail(op, QUIPU_ERR_CHALLENGE, "challenge-required",
				"challenge-required: %s", r->detail);
	else
		runtime_op_fail_response(op, r, "cannot register");
}

static void request_code(struct register_op *op)
{
	json_t *body = json_pack("{s:s}", "locale", op->language);

	if (*op->answer)
		json_object_set_new(body, "answer", json_string(op->answer));
	send_code_request(&op->base.common, "POST", body, on_code_requested);
}

static void on_verification_created(struct runtime_op *op, const struct runtime_response *r)
{
	const char *id = json_string_value(json_object_get(r->json, "id"));

	if (r->status == 400) {
		runtime_op_fail(op, QUIPU_ERR_INVALID, "number", "cannot register %s: %s",
				registration_of(op)->number, r->detail);
	} else if (!r->ok) {
		runtime_op_fail_response(op, r, "cannot register");
	} else if (!id || !is_ascii_word(id, 1, VERIFICATION_MAX) || strpbrk(id, "/?#")) {
		runtime_op_fail(op, QUIPU_ERR_SERVER, "register",
				"cannot register: response field \"id\" is missing or malformed");
	} else {
		memcpy(registration_of(op)->verification, id, strlen(id) + 1);
		request_code((struct register_op *)op);
	}
}

static void begin_registration(struct register_op *op, const char number[QUIPU_NUMBER_SIZE])
{
	struct quipu *q = op->base.common.q;
	struct registration *reg = xcalloc(1, sizeof *reg);
	const struct runtime_request request = { .method = "POST",
						 .path = "/v1/verification",
						 .json = json_pack("{s:s}", "number", number),
						 .anonymous = true };

	registration_discard(q->account_module);
	q->account_module->registration = reg;
	memcpy(reg->number, number, sizeof reg->number);
	identity_generate(&reg->identity, SUITES_OFFERED, q->rand);
	rand_fill(q->rand, reg->refresh, sizeof reg->refresh);
	runtime_op_request(&op->base.common, &request, on_verification_created);
}

static int start_verification(struct quipu *q, const char *number, const char *language,
			      const char *answer, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct register_op),
						     .release = release_op };
	const struct registration *reg = q->account_module->registration;
	char e164[QUIPU_NUMBER_SIZE] = "";
	struct quipu_error error;
	struct register_op *op;

	if (check_idle(q, user))
		return user->error.code;
	if (quipu_normalize_number(number, e164, &error))
		return runtime_op_reject(user, error.code, error.name, "%s", error.message);
	if (answer && !is_ascii_word(answer, 0, ANSWER_MAX))
		return runtime_op_reject(
			user, QUIPU_ERR_INVALID, "answer",
			"cannot register: the answer to the challenge must be at most "
			"%d ASCII characters, without spaces",
			ANSWER_MAX);
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	snprintf(op->answer, sizeof op->answer, "%s", answer ? answer : "");
	snprintf(op->language, sizeof op->language, "%s",
		 language && is_ascii_word(language, 1, LANGUAGE_MAX) ? language : "en");
	/* A challenge belongs to the verification for which it was issued. */
	if (answer && reg && *reg->verification && strcmp(reg->number, e164) == 0)
		request_code(op);
	else
		begin_registration(op, e164);
	q->account_module->registration->running = true;
	return QUIPU_OK;
}

int quipu_register_start(struct quipu *q, const char *number, const char *language,
			 const char *answer, struct quipu_op *user)
{
	return check_can_register(q, user) ? user->error.code :
					     start_verification(q, number, language, answer, user);
}

/* ---- Submitting the code ----------------------------------------------------------------- */

static int check_code(struct quipu *q, const char *code, struct quipu_op *user)
{
	const struct registration *reg = q->account_module->registration;

	if (check_idle(q, user))
		return user->error.code;
	if (!reg || !*reg->verification)
		return runtime_op_reject(
			user, QUIPU_ERR_INVALID, "code",
			"cannot register: no verification code has been requested");
	if (strlen(code) != CODE_DIGITS || strspn(code, "0123456789") != CODE_DIGITS)
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "code",
					 "the verification code must have six digits");
	return QUIPU_OK;
}

static void on_code_checked(struct runtime_op *op, const struct runtime_response *r)
{
	if (r->ok) {
		registration_of(op)->verified = true;
		((struct register_op *)op)->on_verified((struct register_op *)op);
	} else if (r->status == 422) {
		runtime_op_fail(op, QUIPU_ERR_INVALID, "wrong-code",
				"cannot register: wrong-code: the verification code is incorrect");
	} else {
		runtime_op_fail_response(op, r, "cannot register");
	}
}

static void submit_code(struct register_op *op, const char *code,
			void (*on_verified)(struct register_op *op))
{
	struct registration *reg = registration_of(&op->base.common);

	reg->running = true;
	op->on_verified = on_verified;
	if (reg->verified)
		on_verified(op);
	else
		send_code_request(&op->base.common, "PUT", json_pack("{s:s}", "code", code),
				  on_code_checked);
}

/* ---- The account's backup ---------------------------------------------------------------- */

static void on_backup_offered(struct runtime_op *op, const json_t *problem)
{
	struct registration *reg = registration_of(op);

	buf_clear(&reg->root);
	buf_clear(&reg->list);
	if (!runtime_parse_id(json_string_value(json_object_get(problem, "account")),
			      &reg->account) ||
	    !json_get_buf(json_object_get(problem, "root"), &reg->root) ||
	    !json_get_buf(json_object_get(problem, "list"), &reg->list)) {
		runtime_op_fail(op, QUIPU_ERR_SERVER, "register",
				"cannot register: the response has no valid backup");
		return;
	}
	reg->backup = BACKUP_OFFERED;
	runtime_op_fail(op, QUIPU_ERR_EXISTS, "backup-exists",
			"This number has a backup. Enter its recovery key to restore it.");
}

/* Contacts have pinned the lists up to the root's, so they would ignore the successor of an earlier
 * one. A key that another has replaced can never return. */
static bool can_keep_identity(const struct registration *reg, struct backup_choice *choice)
{
	struct devlist *l = &choice->list;
	struct sign_key aik;
	bool same;

	if (!reg->list.len || devlist_decode(l, reg->list.data, reg->list.len, NULL) ||
	    devlist_verify(l, NULL))
		return false;
	sign_key_from_seed(&aik, choice->root.aik_seed);
	same = memcmp(aik.public, l->aik, sizeof l->aik) == 0;
	sign_key_wipe(&aik);
	return same && l->account == reg->account && l->epoch >= choice->root.list_epoch;
}

static int open_backup(struct registration *reg, const char *key, struct quipu_error *error)
{
	static const char action[] = "cannot open the backup";
	struct backup_choice *choice = &reg->choice;
	struct backup_keys keys;
	int rv;

	if (!recovery_key_parse(choice->key, key))
		return runtime_fail(error, QUIPU_ERR_INVALID, "recovery-key", "%s: %s", action,
				    quipu_explain("recovery-key"));
	backup_derive_keys(&keys, choice->key);
	rv = backup_decrypt_root(&keys, reg->account, buf_bytes(&reg->root), &choice->root);
	prim_wipe(&keys, sizeof keys);
	if (rv == ERR_PERM)
		return runtime_fail(error, QUIPU_ERR_PASSPHRASE, "other-backup",
				    "%s: this recovery key belongs to another backup", action);
	if (rv)
		return runtime_fail(error, QUIPU_ERR_VERIFY, "backup-damaged",
				    "%s: it is truncated or altered", action);
	choice->keeps_identity = can_keep_identity(reg, choice);
	return QUIPU_OK;
}

int registration_choose_backup(struct quipu *q, const char *key,
			       const struct backup_choice **choice, struct quipu_error *error)
{
	struct registration *reg = q->account_module->registration;
	int rv;

	if (!reg || reg->backup == BACKUP_UNKNOWN || reg->running)
		return runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				    "cannot open the backup: no registration is waiting for one");
	rv = key ? open_backup(reg, key, error) : QUIPU_OK;
	reg->backup = rv ? BACKUP_OFFERED : key ? BACKUP_CHOSEN : BACKUP_DECLINED;
	*choice = &reg->choice;
	return rv;
}

static void add_backup_fields(json_t *body, const struct registration *reg)
{
	uint8_t proof[SIGN_LEN];
	struct sign_key aik;

	if (reg->backup <= BACKUP_OFFERED)
		json_object_set_new(body, "offer_backup", json_true());
	if (reg->backup != BACKUP_CHOSEN || !reg->choice.keeps_identity)
		return;
	sign_key_from_seed(&aik, reg->choice.root.aik_seed);
	devlist_prove_recovery(proof, &reg->choice.list, reg->identity.ik.public,
			       reg->identity.auth.public, &aik);
	sign_key_wipe(&aik);
	json_object_set_new(body, "recovery", json_bytes(proof, sizeof proof));
}

/* ---- Creating the account ---------------------------------------------------------------- */

/* Adds the hash of the PIN to `body`. Returns false after failing the operation. */
static bool add_lock(struct runtime_op *op, json_t *body, const char *pin,
		     const uint8_t salt[SALT_SIZE])
{
	uint8_t lock[PRIM_KEY];
	struct err e;

	if (key_wrap_hash_pin(lock, bytes_text(pin), salt, &e)) {
		runtime_op_fail_err(op, &e);
		return false;
	}
	json_object_set_new(body, "lock", json_bytes(lock, sizeof lock));
	prim_wipe(lock, sizeof lock);
	return true;
}

/* The account exists whatever the outcome. */
static void audit_new_account(struct account_op *op)
{
	((struct register_op *)op)->auditing = true;
	monitor_start(op->common.q);
}

static void poll_registration(struct runtime_op *common)
{
	account_op_poll(common);
	if (((struct register_op *)common)->auditing &&
	    !common->q->account_module->monitor.running) {
		monitor_warn_if_failing(common->q);
		runtime_op_succeed(common);
	}
}

static void install_account(struct register_op *op, const json_t *response)
{
	struct runtime_op *common = &op->base.common;
	const struct registration *reg = registration_of(common);
	const char *account = json_string_value(json_object_get(response, "account"));
	json_int_t device = json_integer_value(json_object_get(response, "device"));
	struct runtime_new_device d = {
		.device = (uint32_t)device,
		.name = op->name,
		.token = json_string_value(json_object_get(response, "token")),
		.seal = json_string_value(json_object_get(response, "seal")),
		.refresh = reg->refresh,
		.identity = &reg->identity,
		.backup = reg->backup == BACKUP_CHOSEN ? &reg->choice : NULL
	};
	struct quipu_error error;

	if (!account || !runtime_parse_id(account, &d.account) || quipu_is_group(d.account) ||
	    (d.backup && d.account != reg->account) || device <= 0 || device > UINT32_MAX ||
	    !d.token || !is_ascii_word(d.token, 1, DELIVERY_TOKEN_MAX)) {
		runtime_op_fail(
			common, QUIPU_ERR_SERVER, "register",
			"cannot register: the response has no valid account, device or token");
		return;
	}
	if (runtime_install_device(common->q, &d, &error)) {
		account_op_fail(common, &error);
		return;
	}
	registration_discard(common->q->account_module);
	account_await_publication(&op->base,
				  "the account is registered, but its keys are not published yet",
				  audit_new_account);
}

static void create_account(struct register_op *op);

static void on_locked(struct register_op *op, const json_t *problem)
{
	struct runtime_op *common = &op->base.common;
	struct registration *reg = registration_of(common);
	uint32_t wait_s = (uint32_t)json_integer_value(json_object_get(problem, "wait"));

	reg->locked = json_get_bytes(json_object_get(problem, "salt"), reg->salt, sizeof reg->salt);
	if (!reg->locked)
		runtime_op_fail(common, QUIPU_ERR_SERVER, "register",
				"cannot register: response field \"salt\" is missing or malformed");
	else if (op->sent_pin)
		runtime_op_fail(common, QUIPU_ERR_PIN, "registration-lock",
				"cannot register: incorrect PIN");
	else if (*op->pin)
		create_account(op);
	else
		runtime_op_fail(
			common, QUIPU_ERR_PIN, "registration-lock",
			"This number has a registration lock. Enter its PIN to continue. If "
			"you forgot it, the lock expires in %u days, provided the account "
			"stays inactive.",
			wait_s / 86400 + (wait_s % 86400 != 0));
}

static void on_account_created(struct runtime_op *op, const struct runtime_response *r)
{
	struct registration *reg = registration_of(op);

	if (r->ok) {
		install_account((struct register_op *)op, r->json);
	} else if (r->status == 423) {
		on_locked((struct register_op *)op, r->json);
	} else if (strcmp(r->problem, "backup-exists") == 0) {
		on_backup_offered(op, r->json);
	} else if (strcmp(r->problem, "signature") == 0 && reg->backup == BACKUP_CHOSEN) {
		reg->backup = BACKUP_UNKNOWN;
		runtime_op_fail(op, QUIPU_ERR_BUSY, "busy",
				"cannot register: the account's devices have changed; try again");
	} else {
		runtime_op_fail_response(op, r, "cannot register");
	}
}

static void create_account(struct register_op *op)
{
	struct runtime_op *common = &op->base.common;
	const struct registration *reg = registration_of(common);
	struct runtime_request request = { .method = "POST",
					   .path = "/v1/accounts",
					   .anonymous = true };
	uint8_t hash[SHA256_LEN];

	sha256(reg->refresh, sizeof reg->refresh, hash);
	request.json = json_pack("{s:s,s:o,s:o,s:o}", "verification", reg->verification, "identity",
				 json_bytes(reg->identity.ik.public, PRIM_KEY), "auth_key",
				 json_bytes(reg->identity.auth.public, PRIM_KEY), "refresh",
				 json_bytes(hash, sizeof hash));
	add_backup_fields(request.json, reg);
	op->sent_pin = reg->locked && *op->pin;
	if (op->sent_pin && !add_lock(common, request.json, op->pin, reg->salt))
		json_decref(request.json);
	else
		runtime_op_request(common, &request, on_account_created);
}

int quipu_register_finish(struct quipu *q, const char *code, const char *pin, const char *name,
			  struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct register_op),
						     .needs = RUNTIME_DEVICE,
						     .poll = poll_registration,
						     .release = release_op };
	char checked_name[QUIPU_NAME_MAX + 1];
	struct register_op *op;

	if (check_can_register(q, user) || check_code(q, code, user))
		return user->error.code;
	if (pin && !is_ascii_word(pin, PIN_MIN, PIN_MAX))
		return runtime_op_reject(user, QUIPU_ERR_PIN, "pin", PIN_RULE, PIN_MIN, PIN_MAX);
	if (account_copy_name(q, checked_name, name, user))
		return user->error.code;
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	memcpy(op->name, checked_name, sizeof op->name);
	snprintf(op->pin, sizeof op->pin, "%s", pin ? pin : "");
	submit_code(op, code, create_account);
	return QUIPU_OK;
}

/* ---- Changing the number ----------------------------------------------------------------- */

/* The server would refuse only after it has sent the code. */
int quipu_change_number_start(struct quipu *q, const char *number, const char *language,
			      const char *answer, struct quipu_op *user)
{
	struct quipu_error error;
	int rv = runtime_enter(q, RUNTIME_ACTIVE | RUNTIME_DEVICE, &error);

	if (!rv)
		rv = runtime_leave(q, devices_require_primary(q, "change the number", &error),
				   &error);
	return rv ? runtime_op_reject(user, rv, error.name, "%s", error.message) :
		    start_verification(q, number, language, answer, user);
}

void registration_send_change(struct runtime_op *op, uint32_t delay_ms,
			      void (*done)(struct runtime_op *op, const struct runtime_response *r))
{
	struct runtime_request request = { .method = "PUT",
					   .path = "/v1/accounts/me/number",
					   .sign = true,
					   .delay_ms = delay_ms };
	struct number_change change;

	monitor_get_pending_change(op->q, &change);
	request.json = json_pack("{s:s}", "verification", change.verification);
	runtime_op_request(op, &request, done);
}

/* Returns true if the response shows the outcome of all requests for a change. Any other error may
 * follow a request that was applied. */
static bool is_definite(const struct runtime_response *r)
{
	return r->ok || strcmp(r->problem, "exists") == 0 ||
	       strcmp(r->problem, "not-verified") == 0;
}

static void record_outcome(struct quipu *q, const struct runtime_response *r)
{
	struct number_change change;

	if (monitor_get_pending_change(q, &change) && r->ok) {
		runtime_keep_seal(q, r->json);
		monitor_change_number(q, change.number);
	} else {
		monitor_set_pending_change(q, &(struct number_change){ 0 });
	}
}

bool registration_settle_change(struct quipu *q, const struct runtime_response *r)
{
	struct number_change change;
	struct quipu_error notice;
	char former[QUIPU_NUMBER_SIZE];

	if (!is_definite(r) || !monitor_get_pending_change(q, &change))
		return false;
	monitor_get_number(q, former);
	if (r->ok)
		runtime_fail(&notice, QUIPU_ERR_VERIFY, "number-moved",
			     "an interrupted change is complete; your number is now %s",
			     change.number);
	else
		runtime_fail(&notice, QUIPU_ERR_VERIFY, "number-kept",
			     "an interrupted change to %s has failed, because %s; %s%s",
			     change.number,
			     strcmp(r->problem, "exists") == 0 ? "another account has that number" :
								 "its verification has expired",
			     *former ? "your number is still " : "you have no number", former);
	security_store(q, q->account, &notice);
	record_outcome(q, r);
	return true;
}

static void finish_change(struct runtime_op *op, const struct runtime_response *r)
{
	if (r->ok) {
		registration_discard(op->q->account_module);
		runtime_op_succeed(op);
	} else if (strcmp(r->problem, "exists") == 0) {
		runtime_op_fail(op, QUIPU_ERR_EXISTS, "number-taken",
				"cannot change the number: another account has %s; delete that "
				"account first",
				registration_of(op)->number);
	} else {
		runtime_op_fail_response(op, r, "cannot change the number");
	}
}

static void start_change(struct register_op *op);

static void on_number_changed(struct runtime_op *common, const struct runtime_response *r)
{
	struct register_op *op = (struct register_op *)common;
	bool only_request_rejected = ++op->change_tries == 1 && r->status >= 400 && r->status < 500;
	char number[QUIPU_NUMBER_SIZE];

	if (!op->sends_earlier && (is_definite(r) || only_request_rejected)) {
		record_outcome(common->q, r);
		finish_change(common, r);
	} else if (registration_settle_change(common->q, r)) {
		monitor_get_number(common->q, number);
		if (r->ok && strcmp(number, registration_of(common)->number) == 0)
			finish_change(common, r);
		else
			start_change(op);
	} else if (op->change_tries < CHANGE_TRIES) {
		registration_send_change(common, op->change_tries * CHANGE_RETRY_MS,
					 on_number_changed);
	} else {
		runtime_op_fail(common, QUIPU_ERR_NETWORK, "number-unconfirmed", "%s",
				quipu_explain("number-unconfirmed"));
	}
}

/* An earlier change is settled first, because a rejection of this one would leave its outcome
 * unknown. */
static void start_change(struct register_op *op)
{
	struct runtime_op *common = &op->base.common;
	const struct registration *reg = registration_of(common);
	struct number_change change;

	op->change_tries = 0;
	op->sends_earlier = monitor_get_pending_change(common->q, &change);
	if (!op->sends_earlier) {
		memcpy(change.number, reg->number, sizeof change.number);
		memcpy(change.verification, reg->verification, sizeof change.verification);
		monitor_set_pending_change(common->q, &change);
	}
	registration_send_change(common, 0, on_number_changed);
}

int quipu_change_number_finish(struct quipu *q, const char *code, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct register_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .release = release_op };
	struct register_op *op = check_code(q, code, user) ? NULL :
							     runtime_op_start(q, &type, user);
	struct quipu_error error;

	if (!op)
		return user->error.code;
	if (devices_require_primary(q, "change the number", &error))
		account_op_fail(&op->base.common, &error);
	else
		submit_code(op, code, start_change);
	return QUIPU_OK;
}

/* ---- The registration lock --------------------------------------------------------------- */

static void on_lock_changed(struct runtime_op *op, const struct runtime_response *r)
{
	runtime_keep_seal(op->q, r->json);
	if (r->ok)
		runtime_op_succeed(op);
	else if (strcmp(r->problem, "forbidden") == 0)
		runtime_op_fail(op, QUIPU_ERR_DENIED, "forbidden",
				"only the primary device can change the registration lock");
	else
		runtime_op_fail_response(op, r, "cannot change the registration lock");
}

int quipu_set_registration_lock(struct quipu *q, const char *pin, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct runtime_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE };
	struct runtime_request request = { .method = "PUT",
					   .path = "/v1/accounts/me/lock",
					   .sign = true };
	uint8_t salt[SALT_SIZE];
	struct runtime_op *op;

	if (pin && !is_ascii_word(pin, PIN_MIN, PIN_MAX))
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "pin", PIN_RULE, PIN_MIN,
					 PIN_MAX);
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	request.json = json_object();
	if (pin) {
		rand_fill(q->rand, salt, sizeof salt);
		json_object_set_new(request.json, "salt", json_bytes(salt, sizeof salt));
	}
	if (pin && !add_lock(op, request.json, pin, salt))
		json_decref(request.json);
	else
		runtime_op_request(op, &request, on_lock_changed);
	return QUIPU_OK;
}
