/* Inside of tests/lib/messenger_fixture.h: what its two files share. */
#ifndef QUIPU_TESTS_LIB_MESSENGER_FIXTURE_IMPL_H
#define QUIPU_TESTS_LIB_MESSENGER_FIXTURE_IMPL_H

#include "tests/lib/messenger_fixture.h"

/* messenger_fixture.c: the next record of an account's inbox */
struct piece *phones_piece_for(struct phones *w, uint64_t to);

/* messenger_server.c */
int phones_list_of(const struct phones *w, uint64_t account); /* its phone; -1: no list */
bool phones_removed(const struct phones *w, uint64_t account, uint32_t device);
/* A call of the key directory or of the group's shard: its status. */
unsigned phones_answer(struct phones *w, struct phone *p, const struct client_request *r,
		       const char *body, struct buf *out);

#endif
