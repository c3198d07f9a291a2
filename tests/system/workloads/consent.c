/* Only a user's action accepts a contact, and a device sends nothing to an account that its user
 * has not chosen to talk to. In the end, users accept the honest users who have written to them. */
#include "tests/system/world.h"
#include "base/proto/message_class.h"

static void on_transmit(struct device *d, uint64_t to, unsigned message_class)
{
	const struct user *u = d->user, *recipient = user_of(to);

	/* A user who lifts a block consents to the request for what a restore has let it drop.
	 * If that request is cancelled, a void uses up its sequence number. */
	if (recipient && u->blocked & BIT(recipient) && world.n_restores &&
	    (message_class == CLASS_GROUP_KEY || message_class == CLASS_VOID))
		return;
	/* The members of a group exchange keys. */
	if (!u->scripted && recipient && recipient != u &&
	    !((u->accepted | u->group_mates) & BIT(recipient)))
		violation("%s sends a message of class %u to %c without its user's consent",
			  d->name, message_class, 'a' + recipient->index);
}

static void check_contacts_on_server(struct device *d)
{
	struct buf body = BUF_INIT;
	const json_t *entry;
	json_t *json;
	uint64_t id;
	size_t i;

	for (uint64_t end = now_us() + PATIENCE_US;
	     device_request(d, "GET", "/v1/contacts", NULL, &body) != 200; task_sleep(SECONDS)) {
		buf_clear(&body);
		if (now_us() > end)
			violation("%s cannot fetch its contacts", d->name);
	}
	json = json_loadb((const char *)body.data, body.len, 0, NULL);
	json_array_foreach(json_object_get(json, "contacts"), i, entry) {
		AN(runtime_parse_id(json_string_value(json_object_get(entry, "account")), &id));
		count("contacts checked for consent");
		if (json_is_true(json_object_get(entry, "accepted")) && user_of(id) &&
		    !(d->user->accepted & BIT(user_of(id))))
			violation("%c is an accepted contact of %s without its user's consent",
				  'a' + user_of(id)->index, d->name);
	}
	json_decref(json);
	buf_release(&body);
}

static void finish(void)
{
	FOR_USERS(u) {
		uint32_t senders = 0;

		if (!u->primary || !device_is_active(u->primary))
			continue;
		check_contacts_on_server(u->primary);
		FOR_MESSAGES(m)
			senders |= m->to == u ? BIT(m->from->user) : 0;
		FOR_USERS(other)
			if (senders & ~u->friends & BIT(other))
				account_name_contact(u->primary, other);
	}
}

const struct workload consent_workload = {
	.name = "consent",
	.percent = 100,
	.finish = finish,
	.on_transmit = on_transmit,
};
