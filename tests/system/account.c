/* Sets up devices as a user does: by following the steps of quipu.h, and by trying again after an
 * error or a crash. */
#include "client/quipu_backup.h"
#include "client/quipu_devices.h"
#include "services/command.h"
#include "tests/lib/operation.h"
#include "tests/system/world.h"

#include <string.h>

#define RETRY_US (2 * SECONDS)
#define APPROVALS_MAX 3

/* Returns true if the application shows that the device belongs to an account. */
static bool has_account(struct device *d)
{
	enum quipu_state state;

	if (!device_await_up(d))
		return false;
	state = quipu_state(d->q, NULL);
	return state != QUIPU_STATE_NO_ACCOUNT && state != QUIPU_STATE_STOPPED;
}

/* Completes a setup that was interrupted after the device had obtained its account. */
static bool resume_setup(struct device *d)
{
	for (uint64_t end = now_us() + PATIENCE_US; has_account(d); task_sleep(RETRY_US)) {
		if (!AWAIT(d, quipu_sync))
			return true;
		if (now_us() > end)
			violation("%s has an account, but cannot complete its setup", d->name);
	}
	return false;
}

static void mark_joined(struct device *d)
{
	trace("%s: is device %u of %016llx", d->name, quipu_account(d->q)->device,
	      (unsigned long long)quipu_account(d->q)->id);
	d->joined = true;
	d->joined_us = now_us();
	d->retired = false;
	quipu_connect(d->q);
}

/* Returns the result of quipu_register_finish(), or QUIPU_ERR_NO_ACCOUNT if it was not called. */
static int request_and_submit_code(struct device *d)
{
	struct quipu_found_backup found;
	char code[8];
	int rv;

	if (AWAIT(d, quipu_register_start, d->user->number, NULL, NULL))
		return QUIPU_ERR_NO_ACCOUNT;
	server_read_sms(d->user->number, code);
	rv = AWAIT(d, quipu_register_finish, code, NULL, d->name);
	if (rv != QUIPU_ERR_EXISTS ||
	    CALL(d, quipu_register_restore, d->user->recovery_key, &found))
		return rv;
	return AWAIT(d, quipu_register_finish, code, NULL, d->name);
}

static bool try_registration(struct device *d)
{
	int rv = request_and_submit_code(d);

	return !rv || (rv != QUIPU_ERR_NO_ACCOUNT && resume_setup(d));
}

void account_register(struct device *d)
{
	struct user *u = d->user;

	for (uint64_t end = now_us() + PATIENCE_US; !try_registration(d); task_sleep(RETRY_US))
		if (now_us() > end)
			violation("%s cannot register", d->name);
	if (u->id && u->id != quipu_account(d->q)->id)
		violation("%s has registered the number again, and obtained another account",
			  d->name);
	u->id = quipu_account(d->q)->id;
	u->primary = d;
	if (!u->recovery_key)
		u->registered = d;
	d->linked_by = NULL;
	mark_joined(d);
}

struct device *account_new_scripted(bool with_prekeys)
{
	struct device *d = device_new(user_new());

	d->user->scripted = true;
	d->withheld = with_prekeys ? NULL : "PUT /v1/keys";
	if (with_prekeys) {
		account_register(d);
		return d;
	}
	request_and_submit_code(d);
	d->user->id = quipu_account(d->q)->id;
	d->user->primary = d->user->registered = d;
	AN(d->user->id);
	return d;
}

struct user *account_pick_expendable(void)
{
	struct user *u = random_user(NULL);

	if (u->index < 2 || u->busy || u->erased || u->unknown_to_server)
		return NULL;
	u->busy = true;
	u->friends = 0;
	FOR_USERS(other)
		other->friends &= ~BIT(u);
	return u;
}

void account_erase_user(struct user *u)
{
	const struct cmd erase = OP_CMD(account_erase, .account = u->id);
	int status;

	u->erased = true;
	count("accounts erased");
	FOR_DEVICES(d)
		if (d->user == u)
			device_retire(d);
	status = server_command(u->id, &erase);
	if (status != ST_OK && status != ST_EXISTS)
		violation("cannot erase the account of %s", u->primary->name);
}

/* The new device waits for its grant while the user approves it on the primary device. */
struct link_wait {
	struct device *d;
	struct quipu_link link, inspected; /* as the new and the primary device show it */
	int rv;
	bool finished;
};

static void await_grant(void *arg)
{
	struct link_wait *w = arg;

	w->rv = AWAIT(w->d, quipu_link_await, &w->link);
	if (!w->rv &&
	    (w->link.account != w->d->user->id || strcmp(w->link.digits, w->inspected.digits)))
		violation("%s shows an offer that its primary device has not made", w->d->name);
	if (!w->rv)
		w->rv = AWAIT(w->d, quipu_link_accept, &w->link);
	w->finished = true;
}

static bool is_set(void *flag)
{
	return *(bool *)flag;
}

bool account_link(struct device *d)
{
	struct device *primary = d->user->primary;
	struct link_wait wait = { .d = d };
	char *code = NULL;
	struct quipu_link approved;
	int rv = OUTCOME_UNKNOWN;

	if (!device_await_up(primary) || AWAIT(d, quipu_link_request, d->name, &code))
		return false;
	task_start(&world.cluster.sim, await_grant, &wait);
	for (unsigned i = 0; rv && !wait.finished && i < APPROVALS_MAX; i++) {
		task_sleep(i ? RETRY_US : 0);
		rv = AWAIT(primary, quipu_link_inspect, code, &wait.inspected);
		if (!rv)
			rv = AWAIT(primary, quipu_link_approve, code, &approved);
	}
	AN(task_until(is_set, &wait.finished, 2 * PATIENCE_US));
	quipu_free(code);
	if ((wait.rv && (d->withheld || !resume_setup(d))) || !device_await_up(d))
		return false;
	d->linked_by = primary;
	mark_joined(d);
	return true;
}

static bool is_in_use(const struct user *u, uint32_t id)
{
	FOR_DEVICES(d)
		if (d->user == u && device_is_active(d) && device_await_up(d) &&
		    quipu_account(d->q)->device == id)
			return true;
	return false;
}

static bool try_removing_leftovers(struct device *primary)
{
	struct quipu_devices *list;
	int rv = AWAIT(primary, quipu_refresh_devices);

	if (rv || CALL(primary, quipu_get_devices, &list))
		return false;
	for (size_t i = 0; !rv && i < list->n; i++)
		if (!is_in_use(primary->user, list->items[i].id))
			rv = AWAIT(primary, quipu_remove_device, list->items[i].id);
	quipu_free(list);
	return !rv;
}

void account_remove_leftovers(struct user *u)
{
	for (uint64_t end = now_us() + PATIENCE_US; !try_removing_leftovers(u->primary);
	     task_sleep(RETRY_US))
		if (now_us() > end)
			violation("%s cannot remove a device", u->primary->name);
}

int account_name_contact(struct device *d, struct user *other)
{
	char name[16];

	snprintf(name, sizeof name, "user %c", 'a' + other->index);
	d->user->accepted |= BIT(other);
	return CALL(d, quipu_set_contact, other->id, name);
}
