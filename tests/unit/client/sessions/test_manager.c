/* Tests end-to-end encrypted messaging between complete clients through a mock server
 * (tests/lib/sessions_fixture.h): first contact, crashes, changes of device lists and identities,
 * and recovery from decryption failures. */
#include "client/sessions/manager_impl.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static int setup(void **state)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, 4, 1);
	fixture_advance_ms(f, 1000);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	sessions_fixture_release(*state);
	free(*state);
	return 0;
}

static bool withhold_from_primary(void *arg, const struct client_entry *entry, uint32_t device)
{
	(void)arg;
	(void)entry;
	return device == 1;
}

static void withheld_content_is_neither_readable_nor_a_failure(void **state)
{
	struct sessions_fixture *f = *state;
	struct content c = { .kind = CONTENT_RESEND, .ref.sender = 1, .data = bytes_text("x") };
	uint64_t entry;

	fixture_link_device(f, 2, 1);
	f->devices[0].sessions->cfg.withholds = withhold_from_primary;
	assert_int_equal(
		sessions_send(f->devices[0].sessions, f->devices[1].account, &c, 0, &entry, NULL),
		0);
	fixture_advance_ms(f, 1000);
	assert_string_equal(received_text(&f->devices[1]), "");
	assert_string_equal(received_text(&f->devices[2]), "resent\n");
	assert_int_equal(sessions_counts(f->devices[1].sessions)->unreadable, 0);
}

static void first_messages_arrive_without_leaking_plaintext(void **state)
{
	struct sessions_fixture *f = *state;

	assert_true(sessions_ready(f->devices[0].sessions) &&
		    sessions_ready(f->devices[1].sessions));
	fixture_send_text(f, 0, 1, "the first secret");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[1]), "the first secret\n");
	fixture_send_text(f, 1, 0, "the second secret");
	fixture_send_text(f, 1, 0, "the third secret");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[0]), "the second secret\nthe third secret\n");
	assert_null(memmem(f->traffic.data, f->traffic.len, "secret", 6));
	assert_int_equal(f->devices[0].alarms + f->devices[1].alarms, 0);
	assert_int_equal(f->prekey_claims, 1);
	assert_int_equal(delivery_outbox_len(f->devices[0].client), 0);
}

static void device_offers_and_accepts_only_the_hybrid_suite(void **state)
{
	struct sessions_fixture *f = *state;
	struct buf encoded = BUF_INIT;
	struct devlist list;

	sessions_encode_own_list(f->devices[0].sessions, &encoded);
	assert_int_equal(devlist_decode(&list, encoded.data, encoded.len, NULL), 0);
	assert_int_equal(list.devices[0].suites[0], SUITE_HYBRID);
	assert_int_equal(list.devices[0].suites[1], 0);
	assert_int_equal(sessions_identity(f->devices[0].sessions)->suites, 1u << SUITE_HYBRID);
	buf_release(&encoded);
}

/* The recipient's published prekeys are enough to start a session. */
static void offline_recipient_receives_the_message_later(void **state)
{
	struct sessions_fixture *f = *state;

	f->devices[1].offline = true;
	fixture_run(f);
	fixture_send_text(f, 0, 1, "good morning");
	fixture_run(f);
	assert_int_equal(delivery_outbox_len(f->devices[0].client), 0);
	f->devices[1].offline = false;
	fixture_advance_ms(f, 120000);
	assert_string_equal(received_text(&f->devices[1]), "good morning\n");
}

/* Despite random crashes and lost acks, every message arrives and no ratchet key is used twice.
 * A reused key would show up as an undecryptable message at the recipient. */
static void crashes_lose_no_messages_and_reuse_no_keys(void **state)
{
	struct sessions_fixture *f = *state;
	struct rand rng;
	char line[32];
	unsigned i;

	rand_seeded(&rng, 5);
	for (i = 0; i < 60; i++) {
		unsigned crashing_device = (unsigned)rand_below(&rng, 2);

		snprintf(line, sizeof line, "line %u", i);
		fixture_send_text(f, 0, 1, line);
		/* An application syncs the store before it shows a message as queued. */
		assert_int_equal(f->devices[0].mem.store.ops->sync(&f->devices[0].mem.store, NULL),
				 0);
		f->drop_acks = (unsigned)rand_below(&rng, 3);
		if (rand_below(&rng, 2))
			fixture_run(f);
		fixture_crash_device(f, crashing_device, (size_t)rand_below(&rng, 6));
		fixture_advance_ms(f, 1000);
	}
	f->drop_acks = 0;
	fixture_advance_ms(f, 100000);
	fixture_advance_ms(f, 100000);
	/* A record that was lost in a crash is delivered again, so the text may have duplicates. */
	assert_int_equal(delivery_outbox_len(f->devices[0].client), 0);
	for (i = 0; i < 60; i++) {
		snprintf(line, sizeof line, "line %u\n", i);
		assert_non_null(strstr(received_text(&f->devices[1]), line));
	}
	assert_null(strchr(received_text(&f->devices[1]), '?'));
	assert_int_equal(f->devices[1].unreadable + f->devices[0].alarms + f->devices[1].alarms, 0);
}

/* Registers the account of device i again, with a new device and a new identity key. */
static void register_again(struct sessions_fixture *f, unsigned i)
{
	struct test_device *p = &f->devices[i];

	delivery_free(p->client);
	sessions_free(p->sessions);
	store_mem_release(&p->mem);
	store_mem_init(&p->mem);
	memset(&f->prekey_pools[i], 0, sizeof f->prekey_pools[i]);
	p->device++; /* device numbers are never reused */
	fixture_open_device(f, i);
}

/* A contact's new identity key raises an event. If the contact was verified, sends are rejected
 * until the user accepts the new key. */
static void identity_change_blocks_sends_to_a_verified_contact(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *bob = &f->devices[1];

	fixture_send_text(f, 0, 1, "one");
	fixture_run(f);
	assert_int_equal(sessions_accept_identity(f->devices[0].sessions, bob->account, true, NULL),
			 0);
	register_again(f, 1);
	fixture_advance_ms(f, 1000);
	sessions_lookup(f->devices[0].sessions, bob->account);
	fixture_run(f);
	assert_int_equal(f->devices[0].identity_events, 1);
	fixture_send_text(f, 0, 1, "two");
	fixture_run(f);
	assert_int_equal(f->devices[0].rejected, 1);
	assert_string_equal(f->devices[0].problem, "identity-changed");
	assert_int_equal(
		sessions_accept_identity(f->devices[0].sessions, bob->account, false, NULL), 0);
	fixture_send_text(f, 0, 1, "three");
	fixture_run(f);
	/* The "?" is the first message, which was encrypted for the old device. */
	assert_string_equal(received_text(bob), "one\n?\nthree\n");
}

static struct sessions_peer_info peer_of(struct sessions_fixture *f, unsigned i, unsigned other)
{
	struct sessions_peer_info info;

	sessions_get_peer(f->devices[i].sessions, f->devices[other].account, &info);
	return info;
}

static void look_up(struct sessions_fixture *f, unsigned i, unsigned other)
{
	sessions_lookup(f->devices[i].sessions, f->devices[other].account);
	fixture_advance_ms(f, 1000);
}

static struct sessions_pin verified_pin_of(struct sessions_fixture *f, unsigned i)
{
	const struct sessions_peer_info own = peer_of(f, i, i);
	struct sessions_pin pin = { .verified = true };

	memcpy(pin.fingerprint, own.fingerprint, sizeof pin.fingerprint);
	return pin;
}

/* Device 0 imports the pin first, and device 2 makes its lookup first. */
static void imported_pin_exposes_another_key_before_or_after_the_lookup(void **state)
{
	struct sessions_fixture *f = *state;
	const struct sessions_pin pin = verified_pin_of(f, 1);

	register_again(f, 1);
	fixture_advance_ms(f, 1000);
	look_up(f, 2, 1);
	for (unsigned i = 0; i <= 2; i += 2) {
		for (unsigned repeat = 0; repeat < 2; repeat++) {
			sessions_import_pin(f->devices[i].sessions, f->devices[1].account, &pin);
			fixture_crash_device(f, i, SIZE_MAX);
			fixture_send_text(f, i, 1, "secret");
			fixture_advance_ms(f, 1000);
		}
		assert_int_equal(f->devices[i].identity_events, 1);
		assert_string_equal(f->devices[i].problem, "identity-changed");
	}
	assert_string_equal(received_text(&f->devices[1]), "");
}

static void imported_pin_of_the_same_key_passes_on_only_its_status(void **state)
{
	struct sessions_fixture *f = *state;
	struct sessions_pin pin = verified_pin_of(f, 1);

	for (unsigned i = 0; i <= 2; i += 2) {
		pin.changed = i;
		sessions_import_pin(f->devices[i].sessions, f->devices[1].account, &pin);
		look_up(f, i, 1);
		assert_true(peer_of(f, i, 1).known && peer_of(f, i, 1).verified);
		assert_int_equal(peer_of(f, i, 1).changed, pin.changed);
		assert_int_equal(f->devices[i].identity_events, 0);
	}
}

static void old_pin_does_not_undo_a_review(void **state)
{
	struct sessions_fixture *f = *state;
	const struct sessions_pin pin = verified_pin_of(f, 1);

	register_again(f, 1);
	fixture_advance_ms(f, 1000);
	look_up(f, 2, 1);
	for (unsigned i = 0; i <= 2; i += 2) {
		struct test_device *d = &f->devices[i];

		sessions_import_pin(d->sessions, f->devices[1].account, &pin);
		look_up(f, i, 1);
		AZ(sessions_accept_identity(d->sessions, f->devices[1].account, false, NULL));
		sessions_import_pin(d->sessions, f->devices[1].account, &pin);
		assert_false(peer_of(f, i, 1).changed);
		assert_int_equal(d->identity_events, 1);
	}
}

static void pin_does_not_replace_the_review_of_a_change(void **state)
{
	struct sessions_fixture *f = *state;
	struct sessions_pin pin;

	look_up(f, 0, 1);
	AZ(sessions_accept_identity(f->devices[0].sessions, f->devices[1].account, true, NULL));
	register_again(f, 1);
	fixture_advance_ms(f, 1000);
	look_up(f, 0, 1);
	pin = verified_pin_of(f, 1);
	sessions_import_pin(f->devices[0].sessions, f->devices[1].account, &pin);
	assert_true(peer_of(f, 0, 1).changed);
}

static void old_pin_does_not_undo_a_verification(void **state)
{
	struct sessions_fixture *f = *state;
	const struct sessions_pin pin = verified_pin_of(f, 1);

	register_again(f, 1);
	fixture_advance_ms(f, 1000);
	look_up(f, 0, 1);
	AZ(sessions_accept_identity(f->devices[0].sessions, f->devices[1].account, true, NULL));
	sessions_import_pin(f->devices[0].sessions, f->devices[1].account, &pin);
	assert_false(peer_of(f, 0, 1).changed);
	assert_int_equal(f->devices[0].identity_events, 0);
}

/* Bob loses his session. His next message, in a new session, repairs both directions. */
static void renewal_replaces_a_lost_session(void **state)
{
	struct sessions_fixture *f = *state;
	/* A row without a value deletes the stored session. */
	struct client_row deleted_session = { .table = 4, .id = f->devices[0].account, .sub = 1 };
	struct test_device *bob = &f->devices[1];

	fixture_send_text(f, 0, 1, "one");
	fixture_run(f);
	fixture_send_text(f, 1, 0, "reply");
	fixture_run(f);
	fixture_send_text(f, 0, 1, "two");
	fixture_run(f);
	assert_int_equal(bob->mem.store.ops->row(&bob->mem.store, &deleted_session, NULL), 0);
	fixture_crash_device(f, 1, SIZE_MAX);
	fixture_advance_ms(f, 60000);
	fixture_send_text(f, 0, 1, "three");
	fixture_advance_ms(f, 60000);
	assert_int_equal(bob->unreadable, 1);
	sessions_renew_session(bob->sessions, f->devices[0].account, 1);
	assert_true(sessions_renewal_pending(bob->sessions, f->devices[0].account));
	fixture_run(f);
	assert_false(sessions_renewal_pending(bob->sessions, f->devices[0].account));
	fixture_send_text(f, 1, 0, "pardon?");
	fixture_run(f);
	fixture_send_text(f, 0, 1, "four");
	fixture_run(f);
	assert_string_equal(received_text(bob), "one\ntwo\n?\nfour\n");
}

/* Adds a device to the signed list of device 0's account without running a client for it. */
static void add_device_to_list(struct sessions_fixture *f, uint32_t device)
{
	struct test_device *a = &f->devices[0];
	struct sessions_peer_info own_account;
	struct device_identity id;
	uint8_t proof[64];

	identity_generate(&id, SUITES_ALL, &a->rand);
	sessions_get_peer(a->sessions, a->account, &own_account);
	devlist_prove(proof, a->account, own_account.aik, id.auth.public, &id.ik);
	assert_int_equal(
		sessions_add_device(a->sessions, device, id.ik.public, id.auth.public, proof, NULL),
		0);
	identity_release(&id);
}

/* A sender with an outdated device list gets a 409, fetches the new list and retries. */
static void linked_devices_receive_the_same_messages(void **state)
{
	struct sessions_fixture *f = *state;

	fixture_send_text(f, 1, 0, "one");
	fixture_run(f);
	fixture_link_device(f, 2, 0);
	buf_clear(&f->devices[2].received);
	assert_true(sessions_ready(f->devices[2].sessions) &&
		    !sessions_unlisted(f->devices[2].sessions));
	fixture_send_text(f, 1, 0, "two");
	fixture_run(f);
	assert_int_equal(f->rejected_sends, 1);
	assert_string_equal(received_text(&f->devices[0]), "one\ntwo\n");
	assert_string_equal(received_text(&f->devices[2]), "two\n");
	assert_int_equal(f->devices[1].device_list_events, 1);
	/* Each device also receives the messages that the account's other device sends. */
	fixture_send_text(f, 0, 1, "from the first");
	fixture_run(f);
	fixture_send_text(f, 2, 1, "from the second");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[1]), "from the first\nfrom the second\n");
	assert_string_equal(received_text(&f->devices[0]), "one\ntwo\nfrom the second\n");
	assert_string_equal(received_text(&f->devices[2]), "two\nfrom the first\n");
	assert_int_equal(f->devices[0].alarms + f->devices[1].alarms + f->devices[2].alarms, 0);
}

/* A device is removed on the server but remains in the signed list. The other devices still
 * receive messages, both from a sender that had a session with it and from a new sender. */
static void removed_device_does_not_block_delivery(void **state)
{
	struct sessions_fixture *f = *state;
	struct sessions_peer_info own_account;

	fixture_link_device(f, 2, 0);
	fixture_send_text(f, 0, 1, "hello");
	fixture_run(f);
	fixture_send_text(f, 1, 0, "one");
	fixture_run(f);
	fixture_remove_device(f, 2);
	fixture_send_text(f, 1, 0, "two");
	fixture_send_text(f, 3, 0, "from a new sender");
	fixture_advance_ms(f, 1000);
	assert_string_equal(received_text(&f->devices[0]), "one\ntwo\nfrom a new sender\n");
	assert_string_equal(received_text(&f->devices[2]), "hello\none\n");
	assert_int_equal(f->rejected_sends, 1);
	/* The sender remembers the removal, so its next send is not rejected. */
	fixture_send_text(f, 1, 0, "three");
	fixture_advance_ms(f, 1000);
	assert_int_equal(f->rejected_sends, 1);
	/* The primary device also learns of it from a rejected send, and signs a new list. */
	fixture_send_text(f, 0, 1, "four");
	fixture_advance_ms(f, 1000);
	assert_string_equal(received_text(&f->devices[1]), "hello\nfour\n");
	assert_int_equal(f->rejected_sends, 2);
	sessions_get_peer(f->devices[0].sessions, f->devices[0].account, &own_account);
	assert_int_equal(own_account.devices, 1);
	assert_int_equal(f->devices[0].rejected + f->devices[1].rejected + f->devices[3].rejected,
			 0);
	assert_int_equal(f->devices[0].alarms + f->devices[1].alarms + f->devices[3].alarms, 0);
}

/* Otherwise the server would reject every later list, and no more devices could be linked. */
static void next_device_list_omits_removed_devices(void **state)
{
	static const uint32_t registered[] = { 1, 4 };
	struct sessions_fixture *f = *state;
	struct sessions_peer_info own_account;

	add_device_to_list(f, 2);
	fixture_run(f);
	add_device_to_list(f, 3);
	fixture_run(f);
	sessions_set_registered_devices(f->devices[0].sessions, registered, 2);
	add_device_to_list(f, 4);
	sessions_get_peer(f->devices[0].sessions, f->devices[0].account, &own_account);
	assert_int_equal(own_account.devices, 2);
	assert_int_equal(own_account.device[0].device, 1);
	assert_int_equal(own_account.device[1].device, 4);
	/* The signing device stays in the list even if the server omits it. */
	sessions_set_registered_devices(f->devices[0].sessions, registered + 1, 1);
	fixture_run(f);
	sessions_get_peer(f->devices[0].sessions, f->devices[0].account, &own_account);
	assert_int_equal(own_account.devices, 2);
}

/* Sends fail while the account has no devices, and succeed again once it registers a new one. */
static void account_without_devices_is_unreachable(void **state)
{
	struct sessions_fixture *f = *state;

	fixture_send_text(f, 0, 1, "one");
	fixture_run(f);
	fixture_remove_device(f, 1);
	fixture_send_text(f, 0, 1, "two");
	fixture_advance_ms(f, 1000);
	assert_int_equal(f->devices[0].rejected, 1);
	assert_string_equal(f->devices[0].problem, "no-keys");
	f->devices[1].removed = f->devices[1].offline = false;
	register_again(f, 1);
	fixture_advance_ms(f, 60000);
	fixture_send_text(f, 0, 1, "three");
	fixture_advance_ms(f, 60000);
	assert_non_null(strstr(received_text(&f->devices[1]), "three\n"));
}

/* The list that contains a new device has not reached the server yet. The device must not
 * conclude that it was removed, and must be able to send once the list is published. */
static void linked_device_waits_for_its_list_to_be_published(void **state)
{
	struct sessions_fixture *f = *state;

	f->devices[0].offline = true;
	fixture_link_device(f, 2, 0);
	assert_false(sessions_unlisted(f->devices[2].sessions));
	f->devices[0].offline = false;
	fixture_advance_ms(f, 60000);
	fixture_send_text(f, 2, 1, "here I am");
	fixture_advance_ms(f, 60000);
	assert_string_equal(received_text(&f->devices[1]), "here I am\n");
	assert_int_equal(f->devices[2].rejected, 0);
}

/* A list that is signed while the previous one is being uploaded is uploaded afterward. */
static void list_signed_during_an_upload_is_also_published(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *a = &f->devices[0];
	struct sessions_peer_info own_account;
	struct client_request r;

	a->offline = true;
	fixture_link_device(f, 2, 0);
	assert_true(sessions_next_request(a->sessions, &r));
	assert_string_equal(r.path, "/v1/devices/list");
	add_device_to_list(f, 3);
	sessions_on_response(a->sessions, 1, 200, "{}", 2, 0);
	assert_true(sessions_next_request(a->sessions, &r));
	assert_string_equal(r.path, "/v1/devices/list");
	sessions_on_response(a->sessions, 1, 200, "{}", 2, 0);
	sessions_get_peer(a->sessions, a->account, &own_account);
	assert_int_equal(own_account.devices, 3);
}

/* A message queued right after a new registration is sent once the new list is published. */
static void message_queued_during_registration_is_sent(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *bob = &f->devices[1];

	register_again(f, 1);
	fixture_send_text(f, 1, 0, "it is me");
	fixture_run(f);
	assert_int_equal(delivery_outbox_len(bob->client), 0);
	assert_string_equal(received_text(&f->devices[0]), "it is me\n");
}

static void waiting_automatic_message_is_not_sent_to_a_new_identity(void **state)
{
	struct sessions_fixture *f = *state;
	struct content key = { .kind = CONTENT_SENDER_KEY, .data = bytes_text("key") };
	struct test_device *alice = &f->devices[0];
	uint64_t id;

	fixture_send_text(f, 0, 1, "one");
	fixture_run(f);
	register_again(f, 1);
	fixture_advance_ms(f, 60000);
	assert_int_equal(sessions_send(alice->sessions, f->devices[1].account, &key, 0, &id, NULL),
			 0);
	sessions_lookup(alice->sessions, f->devices[1].account);
	fixture_advance_ms(f, 1000);
	assert_int_equal(alice->identity_events, 1);
	assert_string_equal(alice->problem, "cancelled");
}

static void account_that_had_no_keys_is_looked_up_again(void **state)
{
	struct sessions_fixture *f = *state;

	sessions_fixture_release(f);
	sessions_fixture_init(f, 2, 1);
	f->devices[1].offline = true;
	fixture_send_text(f, 0, 1, "too early");
	fixture_advance_ms(f, 1000);
	assert_string_equal(f->devices[0].problem, "no-keys");
	f->devices[1].offline = false;
	fixture_advance_ms(f, 60000);
	fixture_send_text(f, 0, 1, "hello");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[1]), "hello\n");
}

static void send_to_account_without_keys_is_rejected(void **state)
{
	struct sessions_fixture *f = *state;
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text("hello?") };
	uint64_t seq;

	assert_int_equal(sessions_send(f->devices[0].sessions, 0x999, &c, 0, &seq, NULL), 0);
	fixture_run(f);
	assert_string_equal(f->devices[0].problem, "no-keys");
	assert_int_equal(sessions_has_keys(f->devices[0].sessions, 0x999), 0);
	fixture_send_text(f, 0, 1, "goes on");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[1]), "goes on\n");
}

static void account_that_had_no_devices_for_a_cancelled_message_is_looked_up_again(void **state)
{
	struct sessions_fixture *f = *state;
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text("two") };
	struct test_device *alice = &f->devices[0], *bob = &f->devices[1];
	uint64_t id;

	fixture_send_text(f, 0, 1, "one");
	fixture_run(f);
	fixture_remove_device(f, 1);
	alice->delay_responses = true;
	assert_int_equal(sessions_send(alice->sessions, bob->account, &c, 0, &id, NULL), 0);
	fixture_advance_ms(f, 1000);
	delivery_cancel(alice->client, bob->account, id);
	alice->delay_responses = false;
	fixture_deliver_response(f, 0);
	assert_string_equal(alice->problem, "cancelled");
	bob->removed = bob->offline = false;
	register_again(f, 1);
	fixture_advance_ms(f, 60000);
	fixture_send_text(f, 0, 1, "three");
	fixture_advance_ms(f, 60000);
	assert_non_null(strstr(received_text(bob), "three\n"));
}

/* The mock server replays the whole inbox to the new device, which then requests the keys. */
static void a_new_identity_cannot_request_old_group_keys(void **state)
{
	struct sessions_fixture *f = *state;

	fixture_create_group(f, 0, 6);
	fixture_send_group_text(f, 0, f->group, "old");
	fixture_run(f);
	register_again(f, 1);
	buf_clear(&f->devices[1].received);
	fixture_advance_ms(f, 1000);
	sessions_lookup(f->devices[0].sessions, f->devices[1].account);
	fixture_run(f);
	fixture_change_group(f, 0, f->group, GROUPCHANGE_APPROVE, 2);
	fixture_send_group_text(f, 0, f->group, "new");
	fixture_run(f);
	fixture_advance_ms(f, 60000);
	assert_non_null(strstr(received_text(&f->devices[2]), "old\n"));
	assert_non_null(strstr(received_text(&f->devices[1]), "new\n"));
	assert_null(strstr(received_text(&f->devices[1]), "old\n"));
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(first_messages_arrive_without_leaking_plaintext),
		T(device_offers_and_accepts_only_the_hybrid_suite),
		T(offline_recipient_receives_the_message_later),
		T(crashes_lose_no_messages_and_reuse_no_keys),
		T(identity_change_blocks_sends_to_a_verified_contact),
		T(imported_pin_exposes_another_key_before_or_after_the_lookup),
		T(imported_pin_of_the_same_key_passes_on_only_its_status),
		T(old_pin_does_not_undo_a_review),
		T(pin_does_not_replace_the_review_of_a_change),
		T(old_pin_does_not_undo_a_verification),
		T(renewal_replaces_a_lost_session),
		T(linked_devices_receive_the_same_messages),
		T(removed_device_does_not_block_delivery),
		T(account_without_devices_is_unreachable),
		T(next_device_list_omits_removed_devices),
		T(linked_device_waits_for_its_list_to_be_published),
		T(list_signed_during_an_upload_is_also_published),
		T(message_queued_during_registration_is_sent),
		T(waiting_automatic_message_is_not_sent_to_a_new_identity),
		T(account_that_had_no_keys_is_looked_up_again),
		T(send_to_account_without_keys_is_rejected),
		T(a_new_identity_cannot_request_old_group_keys),
		T(account_that_had_no_devices_for_a_cancelled_message_is_looked_up_again),
		T(withheld_content_is_neither_readable_nor_a_failure),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
