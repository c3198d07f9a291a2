/* Tests the web app's bridge through its JSON interface, on a real core without a network. */
#include "client/web/bridge/method.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { BOB = 0x200 };
#define BOB_ID "\"0000000000000200\""
#define WITH_BOB "\"conversation\":" BOB_ID

static struct runtime_fixture f;
static json_t *response, *events;

void bridge_output(const char *json, size_t size)
{
	json_t *value = json_loadb(json, size, JSON_ALLOW_NUL, NULL);

	assert_non_null(value);
	if (json_object_get(value, "event")) {
		json_array_append(events, json_object_get(value, "event"));
		json_decref(value);
	} else {
		assert_null(response);
		response = value;
	}
}

/* Runs the runtime, and replaces `events` with the new ones. */
static void flush(void)
{
	json_array_clear(events);
	runtime_fixture_advance(&f, 0);
	bridge_flush(f.q);
}

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	f.main.on_event = bridge_on_event;
	events = json_array();
	flush();
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	bridge_close(f.q);
	runtime_fixture_release(&f);
	json_decref(events);
	json_decref(response);
	response = NULL;
	return 0;
}

/* Follows a path such as "result.items.0.text". */
static json_t *at(json_t *value, const char *path)
{
	while (*path) {
		size_t n = strcspn(path, ".");

		value = json_is_array(value) ? json_array_get(value, strtoul(path, NULL, 10)) :
					       json_object_getn(value, path, n);
		path += n + (path[n] == '.');
	}
	return value;
}

static void assert_json(json_t *value, const char *path, const char *expected)
{
	char *text = json_dumps(at(value, path),
				JSON_COMPACT | JSON_ENCODE_ANY | JSON_ENSURE_ASCII);

	assert_non_null(text);
	assert_string_equal(text, expected);
	free(text);
}

/* Returns the response, or NULL while the call is in progress. */
static json_t *call(const char *method, const char *params)
{
	json_decref(response);
	response = NULL;
	bridge_call(f.q, 7, method, params, strlen(params));
	return response;
}

/* Returns the only event of a type. */
static json_t *event(const char *type)
{
	json_t *found = NULL;

	for (size_t i = 0; i < json_array_size(events); i++) {
		if (strcmp(json_string_value(at(json_array_get(events, i), "type")), type) != 0)
			continue;
		assert_null(found);
		found = json_array_get(events, i);
	}
	return found;
}

static void receive(const char *text)
{
	runtime_fixture_deliver(
		&f, runtime_fixture_record(&f, BOB, BOB),
		&(struct content){ .kind = CONTENT_TEXT, .text = bytes_text(text) });
}

static void malformed_calls_fail_as_invalid(void **state)
{
	static const char *const calls[][2] = {
		{ "nothing", "{}" },
		{ "send", "{" },
		{ "send", "{" WITH_BOB "}" },
		{ "send", "{\"conversation\":\"200\",\"text\":\"x\"}" },
		{ "send", "{" WITH_BOB ",\"text\":\"a\\u0000b\"}" },
		{ "send", "{" WITH_BOB ",\"text\":\"x\",\"ranges\":[1]}" },
		{ "send", "{" WITH_BOB ",\"text\":\"😀\","
			  "\"ranges\":[{\"style\":\"bold\",\"start\":0,\"length\":1}]}" },
		{ "send", "{" WITH_BOB ",\"text\":\"x\","
			  "\"ranges\":[{\"style\":\"bold\",\"start\":0,\"length\":2}]}" },
		{ "getMessage", "{\"message\":-1}" },
		{ "getMessages", "{\"limit\":4294967296}" },
		{ "setProfile", "{\"picture\":\"*\"}" },
		{ "groupSetRole", "{\"group\":" BOB_ID ",\"account\":" BOB_ID ",\"role\":\"x\"}" },
		{ "block", "{\"account\":\"8000000000000007\",\"blocked\":true}" },
	};

	(void)state;
	for (size_t i = 0; i < sizeof calls / sizeof calls[0]; i++)
		assert_json(call(calls[i][0], calls[i][1]), "problem.code", "\"invalid\"");
}

static void canceled_operation_responds_once(void **state)
{
	(void)state;
	assert_null(call("getPrivacy", ""));
	flush();
	bridge_cancel(f.q, 8);
	assert_null(response);
	bridge_cancel(f.q, 7);
	bridge_cancel(f.q, 7);
	flush();
	assert_json(response, "problem.code", "\"canceled\"");
}

static void nul_in_a_message_becomes_valid_json(void **state)
{
	struct client_record r = runtime_fixture_record(&f, BOB, BOB);
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_of("a\0\xc3\xa9", 4) };

	(void)state;
	runtime_fixture_deliver(&f, r, &c);
	flush();
	assert_json(event("messages"), "added.0.text", "\"a\\u0000\\u00E9\"");
}

/* The content decoder rejects such bytes in a text, but the server names the problem. */
static void invalid_utf8_becomes_valid_json(void **state)
{
	uint64_t id = runtime_fixture_send(&f, BOB, "x");

	(void)state;
	flush();
	runtime_fixture_settle(&f, id, "a\xff\xc3\xa9\xe2");
	flush();
	assert_json(event("messages"), "updated.0.problem", "\"a\\uFFFD\\u00E9\\uFFFD\"");
}

static void sent_message_is_added_and_then_updated(void **state)
{
	uint64_t id =
		json_integer_value(at(call("send", "{" WITH_BOB ",\"text\":\"x\"}"), "result"));

	(void)state;
	flush();
	assert_json(event("messages"), "added.0.delivery", "\"pending\"");
	assert_json(event("conversations"), "ids", "[" BOB_ID "]");
	runtime_fixture_settle(&f, id, NULL);
	assert_int_equal(quipu_react(f.q, id, "y", NULL, NULL), 0);
	flush();
	assert_json(event("messages"), "added", "[]");
	assert_int_equal(json_array_size(at(event("messages"), "updated")), 1);
	assert_json(event("messages"), "updated.0.delivery", "\"sent\"");
	assert_json(event("messages"), "updated.0.reactions.0.emoji", "\"y\"");
}

static void long_sync_becomes_a_timeline_event(void **state)
{
	(void)state;
	for (unsigned i = 0; i < 1000; i++)
		receive("x");
	flush();
	assert_int_equal(json_array_size(events), 3);
	assert_int_equal(json_array_size(at(event("messages"), "added")), 100);
	assert_json(event("timeline"), "id", BOB_ID);
	assert_json(call("getConversations", ""), "result.0.unread", "1000");
	assert_json(call("getMessages", "{" WITH_BOB "}"), "result.newer", "null");
	assert_true(json_is_string(at(response, "result.older")));
	assert_true(strcmp(json_string_value(at(response, "result.items.0.order")),
			   json_string_value(at(response, "result.items.1.order"))) < 0);
}

static void gap_becomes_a_security_event(void **state)
{
	(void)state;
	runtime_fixture_engine_event(
		&f, &(struct delivery_event){ .type = DELIVERY_EV_GAP, .from = 2, .to = 3 });
	flush();
	assert_json(event("security"), "problem.name", "\"inbox-gap\"");
	assert_null(event("messages"));
}

static void local_changes_cause_events(void **state)
{
	(void)state;
	receive("x");
	flush();
	call("markRead", "{" WITH_BOB "}");
	flush();
	assert_json(event("conversations"), "ids", "[" BOB_ID "]");
	call("setMuted", "{" WITH_BOB ",\"untilMs\":9007199254740991}");
	flush();
	assert_non_null(event("conversations"));
	assert_null(event("peer"));
	assert_json(call("getConversation", "{" WITH_BOB "}"), "result.mutedUntilMs",
		    "9007199254740991");
	call("setContact", "{\"account\":" BOB_ID ",\"name\":\"Bob\"}");
	flush();
	assert_json(event("peer"), "id", BOB_ID);
	assert_json(call("getPeer", "{\"id\":" BOB_ID "}"), "result.contactName", "\"Bob\"");
	call("setContact", "{\"account\":" BOB_ID ",\"name\":null}");
	flush();
	assert_json(event("peer"), "id", BOB_ID);
	call("clearConversation", "{" WITH_BOB "}");
	flush();
	assert_json(event("timeline"), "id", BOB_ID);
	flush();
	assert_json(events, "", "[]");
}

#define ONE_FILE(name) \
	"{" WITH_BOB ",\"text\":\"\",\"files\":[{\"name\":\"" name "\",\"source\":3}]}"

static size_t source_left;

long bridge_read_source(uint32_t source, void *data, size_t size)
{
	assert_int_equal(source, 3);
	size = size < source_left ? size : source_left;
	source_left -= size;
	memset(data, 'x', size);
	return (long)size;
}

void bridge_write_sink(uint32_t sink, const void *data, size_t size)
{
	fail_msg("sink %u got %zu bytes at %p, but no attachment exists", sink, size, data);
}

static void staged_file_waits_as_an_upload_until_it_is_canceled(void **state)
{
	char params[64];

	(void)state;
	assert_null(call("sendData", ONE_FILE("a/b")));
	flush();
	assert_json(response, "problem.code", "\"invalid\"");
	source_left = 100000;
	assert_null(call("sendData", ONE_FILE("a")));
	flush();
	assert_json(response, "result", "null");
	assert_json(event("uploads"), "uploads.0.message.attachments.0.size", "100000");
	assert_json(call("getStorage", ""), "result.files", "1");
	snprintf(params, sizeof params, "{\"upload\":\"%s\"}",
		 json_string_value(at(call("getUploads", ""), "result.0.id")));
	assert_json(call("cancelUpload", params), "result", "null");
	flush();
	assert_json(event("uploads"), "uploads", "[]");
	assert_int_equal(f.files.files.len, 0);

	assert_json(call("missingAttachments", "{\"attachments\":[1]}"), "result", "[1]");
	assert_null(call("readAttachment", "{\"attachment\":1,\"sink\":1}"));
	flush();
	assert_json(response, "problem.code", "\"not_found\"");
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(malformed_calls_fail_as_invalid),
		T(canceled_operation_responds_once),
		T(nul_in_a_message_becomes_valid_json),
		T(invalid_utf8_becomes_valid_json),
		T(sent_message_is_added_and_then_updated),
		T(long_sync_becomes_a_timeline_event),
		T(gap_becomes_a_security_event),
		T(local_changes_cause_events),
		T(staged_file_waits_as_an_upload_until_it_is_canceled),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
