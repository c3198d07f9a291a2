/* Declarations shared by sessions_fixture.c and sessions_server.c. */
#ifndef QUIPU_TESTS_LIB_SESSIONS_FIXTURE_IMPL_H
#define QUIPU_TESTS_LIB_SESSIONS_FIXTURE_IMPL_H

#include "tests/lib/sessions_fixture.h"

/* Appends an empty record to the inbox of account `to` and returns it. */
struct inbox_record *mock_server_append_record(struct sessions_fixture *f, uint64_t to);

/* Returns the index of the account's device list in f->lists, or -1 if it has none. */
int mock_server_list_index(const struct sessions_fixture *f, uint64_t account);
bool mock_server_device_removed(const struct sessions_fixture *f, uint64_t account,
				uint32_t device);
/* Handles a REST request from device p. Writes the response body to `out` and returns the HTTP
 * status. */
unsigned mock_server_handle_request(struct sessions_fixture *f, struct test_device *p,
				    const struct client_request *r, const char *body,
				    struct buf *out);

#endif
