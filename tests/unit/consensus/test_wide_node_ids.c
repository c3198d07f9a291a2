/* Golden bytes of the formats that contain node IDs, for high IDs (docs/decisions/0052). */
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "consensus/fsm/cmd.h"
#include "consensus/fsm/node_row.h"
#include "consensus/replica/consistency.h"
#include "consensus/transport/peer_disks.h"
#include "log/meta/recovery_marker.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static const struct node_row row = { .id = 1023,
				     .state = NODE_STATE_LEAVING,
				     .successor = 128,
				     .disk_id = { 7 },
				     .version = 5,
				     .since_ms = 6,
				     .address = "a:1",
				     .rack = "r" };

static void assert_and_release(struct buf *encoded, const uint8_t *golden, size_t len)
{
	assert_int_equal(encoded->len, len);
	assert_memory_equal(encoded->data, golden, len);
	buf_release(encoded);
}

/* Adds the magic, the version and the checksum to the golden bytes of a file. */
static void complete_file(uint8_t *golden, uint32_t size, const char *magic)
{
	memcpy(golden, magic, 8);
	put_u32(golden + 8, 1);
	put_u32(golden + 12, size);
	put_u64(golden + size - 8, xxh3(golden, size - 8));
}

static void node_row_has_varint_ids(void **state)
{
	static const uint8_t golden[] = { 0xbf,	    3, 0xff, 7,	  4,   0x80, 1, 7,
					  [23] = 5, 6, 3,    'a', ':', '1',  1, 'r' };
	struct buf out = BUF_INIT;
	struct node_row got;

	(void)state;
	node_row_put(&out, &row);
	assert_and_release(&out, golden, sizeof golden);
	assert_true(node_row_get(&got, golden, sizeof golden));
	assert_true(got.id == 1023 && got.successor == 128);
}

static void node_command_has_varint_ids(void **state)
{
	static const uint8_t golden[] = { SYSTEM_CMD_NODE_SET,
					  3,
					  1,
					  0xbf,
					  3,
					  0xff,
					  7,
					  4,
					  0x80,
					  1,
					  7,
					  [26] = 5,
					  6,
					  3,
					  'a',
					  ':',
					  '1',
					  1,
					  'r' };
	struct system_cmd cmd = { .type = SYSTEM_CMD_NODE_SET, .node = { NODE_SET, row } }, got;
	struct buf out = BUF_INIT;
	struct err e;

	(void)state;
	system_cmd_encode(&out, &cmd);
	assert_and_release(&out, golden, sizeof golden);
	assert_int_equal(system_cmd_decode(&got, golden, sizeof golden, &e), 0);
	assert_true(got.node.row.id == 1023 && got.node.row.successor == 128);
}

static void consistency_result_has_three_bitmaps(void **state)
{
	static const uint8_t golden[386] = {
		0x0f, 9, [9] = 0x80, [10] = 1, [162] = 2, [385] = 0x80
	};
	struct consistency_result got;
	struct buf out = BUF_INIT;

	(void)state;
	assert_true(consistency_result_get(&got, golden, sizeof golden));
	assert_true(node_set_has(&got.same, 63) && node_set_has(&got.same, 64));
	assert_true(node_set_has(&got.differ, 257) && node_set_has(&got.unresponsive, 1023));
	consistency_result_put(&out, &got);
	assert_and_release(&out, golden, sizeof golden);
}

static void recovery_marker_has_three_bitmaps(void **state)
{
	uint8_t golden[1536] = { [16] = 1, [40] = 64,	 [48] = 2,  [52] = 9,
				 [96] = 2, [191] = 0x80, [200] = 1, [352] = 2 };
	uint8_t out[RECOVERY_MARKER_SIZE];
	struct recovery_marker got;
	struct err e;

	(void)state;
	complete_file(golden, sizeof golden, "QUIPURC1");
	assert_int_equal(recovery_marker_decode(&got, golden, sizeof golden, &e), 0);
	assert_true(node_set_has(&got.dead, 257) && node_set_has(&got.dead, 1023));
	assert_true(node_set_has(&got.survivors, 64) && node_set_has(&got.marked, 257));
	recovery_marker_encode(&got, out);
	assert_memory_equal(out, golden, sizeof golden);
}

static void peer_disk_file_has_1024_rows(void **state)
{
	static uint8_t golden[32840] = {
		[16] = 1, [24] = 64, [32800] = 7, [32816] = 3, [32824] = 9
	};
	static uint8_t out[PEER_DISKS_SIZE_MAX];
	static struct peer_disks got;
	const struct peer_disk *peer = &got.peers[1023];
	struct err e;

	(void)state;
	complete_file(golden, sizeof golden, "QUIPUKN1");
	assert_int_equal(peer_disks_decode(&got, golden, sizeof golden, &e), 0);
	assert_true(peer->disk_id[0] == 7 && peer->seen && peer->joined && peer->serial == 9);
	assert_int_equal(peer_disks_encode(&got, out), sizeof golden);
	assert_memory_equal(out, golden, sizeof golden);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(node_row_has_varint_ids),
		cmocka_unit_test(node_command_has_varint_ids),
		cmocka_unit_test(consistency_result_has_three_bitmaps),
		cmocka_unit_test(recovery_marker_has_three_bitmaps),
		cmocka_unit_test(peer_disk_file_has_1024_rows),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
