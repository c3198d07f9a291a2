/* Tests which peers the transport accepts: certificates, cluster IDs, invalid handshakes, disk IDs
 * and the previous protocol version. Nodes connect over loopback sockets (peer_fixture.h). */
#include "base/crypto/tls.h"
#include "consensus/transport/peer_impl.h"
#include "tests/unit/consensus/peer_fixture.h"

#include <arpa/inet.h>
#include <errno.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

/* ---- Certificates and cluster membership ---- */

/* Checks that nodes 1 and 2 fail to connect, and that the log contains both texts (NULL: skip). */
static void expect_rejected(struct node_options s1, struct node_options s2, const char *text1,
			    const char *text2)
{
	struct node a, b;

	node_open(&b, 2, &s2);
	s1.peer = 2;
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &b, (!text1 || strstr(log_text, text1)) && (!text2 || strstr(log_text, text2)));
	assert_int_equal(b.ups[1], 0);
	assert_int_equal(a.ups[2], 0);
	pair_close(&a, &b);
}

static void test_foreign_ca_is_rejected(void **state)
{
	struct node_options s = { .cert = "x1", .ca = "xca" };

	(void)state;
	expect_rejected(s, n2_tls,
			"self-signed certificate in certificate chain"
			"",
			NULL);
}

static void test_wrong_certificate_name_is_rejected(void **state)
{
	/* A node does not start with another node's certificate. */
	struct node_options s1 = { .cert = "n1" }, s2 = n2_tls;
	struct node n;
	struct err e = { 0 };

	(void)state;
	s1.cert = "n3";
	s1.peer = 2;
	s1.peer_port = 1;
	assert_int_equal(node_try_open(&n, 1, &s1, &e), ERR_TLS);
	assert_non_null(strstr(e.msg, "is for node-3.t.quipu, not for "
				      "node-1.t.quipu"));
	/* A certificate from the same CA but for a different cluster name is rejected. */
	s1.cert = "o1";
	s1.cluster = "o";
	expect_rejected(s1, s2, "is for node-2.t.quipu, not for node-2.o.quipu", NULL);
}

static void test_other_cluster_id_is_rejected(void **state)
{
	struct node_options s1 = { .cert = "n1", .cluster_byte = 1 };

	(void)state;
	expect_rejected(s1, n2_tls,
			"rejected by the peer: node 1 belongs to "
			"another cluster",
			"peer_rejected");
}

static void test_unknown_node_is_rejected(void **state)
{
	struct node_options s1 = { .cert = "n1" }, s2 = n2_tls;

	(void)state;
	s2.peer = 3;
	expect_rejected(s1, s2, "node 1 is not one of the peers of node 2", NULL);
}

static void expect_error(struct node_options s, int code, const char *text)
{
	struct node n;
	struct err e = { 0 };

	s.peer = 2;
	s.peer_port = 1;
	assert_int_equal(node_try_open(&n, 1, &s, &e), code);
	if (!strstr(e.msg, text))
		fail_msg("\"%s\" does not contain \"%s\"", e.msg, text);
}

static void test_configuration_errors_are_reported(void **state)
{
	struct node b;
	char listen[32];

	(void)state;
	node_open(&b, 2, &n2_tls);
	snprintf(listen, sizeof listen, "127.0.0.1:%u", transport_port(b.net));
	expect_error((struct node_options){ .cert = "n1", .listen = listen }, ERR_IO,
		     "Address already in use");
	node_close(&b);
	expect_error((struct node_options){ .cert = "none" }, ERR_NOT_FOUND,
		     "none.crt: No such file");
	expect_error((struct node_options){ .cert = "broken" }, ERR_TLS, "broken.crt: ");
	expect_error((struct node_options){ .cert = "mixed" }, ERR_TLS,
		     "mixed.key: key values mismatch");
	expect_error((struct node_options){ .cert = "old1" }, ERR_TLS, "expired");
	expect_error((struct node_options){ .cert = "x1" }, ERR_TLS, "unable to get local issuer");
	expect_error((struct node_options){ .cert = "nosan" }, ERR_TLS, "not one of its dNSNames");
	expect_error((struct node_options){ .listen = "0.0.0.0:0" }, ERR_CONFIG, "requires TLS");
	expect_error((struct node_options){ .cert = "n1", .listen = "127.0.0.1" }, ERR_CONFIG,
		     "expected host:port");
	/* The node table could not store these addresses. */
	expect_error((struct node_options){ .cert = "n1", .listen = "n\u00f6de:1" }, ERR_CONFIG,
		     "invalid character");
	expect_error((struct node_options){ .cert = "n1", .listen = "\"node\":1" }, ERR_CONFIG,
		     "invalid character");
}

/* ---- Invalid handshakes from raw sockets ---- */

static int connect_raw(uint16_t port)
{
	struct sockaddr_in sa = { .sin_family = AF_INET, .sin_port = htons(port) };
	int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

	assert_true(fd >= 0);
	sa.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	assert_int_equal(connect(fd, (struct sockaddr *)&sa, sizeof sa), 0);
	return fd;
}

static bool closed_by_peer(int fd)
{
	char b[1024];
	ssize_t n;

	while ((n = recv(fd, b, sizeof b, MSG_DONTWAIT)) > 0)
		;
	return n == 0 || (errno != EAGAIN && errno != EWOULDBLOCK);
}

static void test_invalid_frames_close_connection(void **state)
{
	static const uint8_t huge[] = { 1, 1, 0, 0, 'x' };
	struct buf b = BUF_INIT;
	struct peer_hello h = { .version = PEER_VERSION, .from = 1, .to = 2 };
	struct node_options plain = { .peer = 1, .peer_port = 1 };
	uint8_t junk[4096];
	struct node n;
	unsigned round;
	int fd;

	(void)state;
	for (round = 0; round < 6; round++) {
		struct node_options s = round == 0 ? n2_tls : plain;

		node_open(&n, 2, &s);
		fd = connect_raw(transport_port(n.net));
		buf_clear(&b);
		rand_fill(&rand_real, junk, sizeof junk);
		memset(h.cluster_id, 7, 16);
		h.version = PEER_VERSION;
		switch (round) {
		case 0: /* random bytes instead of a TLS handshake */
			memset(junk, 0xff, 8);
			buf_put(&b, junk, sizeof junk);
			break;
		case 1: /* a first frame longer than a hello */
			buf_put(&b, huge, sizeof huge);
			break;
		case 2: /* a frame that is not a hello */
			buf_u32(&b, 48);
			buf_put(&b, junk, 48);
			b.data[4] = 'X';
			break;
		case 3:
			h.version = PEER_VERSION + 1;
			peer_hello_put(&b, &h);
			break;
		case 4: /* an empty frame */
			buf_u32(&b, 0);
			break;
		default: /* a valid handshake, then an oversized frame */
			peer_hello_put(&b, &h);
			peer_welcome_put(&b);
			buf_u32(&b, NET_MESSAGE_MAX + 1);
		}
		assert_int_equal(write(fd, b.data, b.len), (ssize_t)b.len);
		WAIT(&n, NULL, closed_by_peer(fd));
		close(fd);
		assert_int_equal(n.ups[1], round == 5);
		assert_int_equal(n.downs[1], round == 5);
		assert_int_equal(n.messages, 0);
		node_close(&n);
	}
	assert_non_null(strstr(log_text, "version 2"));
	assert_non_null(strstr(log_text, "ERR_TOO_LARGE"));
	buf_release(&b);
}

/* At most PEER_ACCEPTING_MAX connections may be waiting for their handshake. The oldest ones
 * are closed first. */
static void test_pending_handshakes_are_limited(void **state)
{
	int fds[PEER_ACCEPTING_MAX + 4];
	unsigned i, n_closed;
	struct node n;

	(void)state;
	node_open(&n, 2, &n2_tls);
	for (i = 0; i < PEER_ACCEPTING_MAX + 4; i++) {
		fds[i] = connect_raw(transport_port(n.net));
		poll_node(&n);
	}
	do {
		poll_node(&n);
		for (i = n_closed = 0; i < PEER_ACCEPTING_MAX + 4; i++)
			n_closed += closed_by_peer(fds[i]);
	} while (n_closed < 4);
	assert_int_equal(n_closed, 4);
	assert_true(closed_by_peer(fds[0]));
	/* The remaining ones are closed after PEER_HANDSHAKE_MS. */
	WAIT(&n, NULL, closed_by_peer(fds[4]));
	for (i = 0; i < PEER_ACCEPTING_MAX + 4; i++)
		close(fds[i]);
	node_close(&n);
}

/* ---- Disk IDs and protocol versions ---- */

/* Either end can reject the other's disk. Both ends then report the rejection, and they keep
 * retrying until the disk is approved. */
static void test_rejected_disk_connects_after_approval(void **state)
{
	unsigned rejecting_id;

	(void)state;
	for (rejecting_id = 1; rejecting_id <= 2; rejecting_id++) {
		struct fake_admission rejecting = { .result = ERR_PERM }, accepting = { 0 };
		struct node_options s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };
		struct node a, b, *rejecter, *rejected;
		struct peer_stats st;
		char reason[160];

		s1.admission = rejecting_id == 1 ? &rejecting : &accepting;
		s2.admission = rejecting_id == 2 ? &rejecting : &accepting;
		node_open(&b, 2, &s2);
		s1.peer_port = transport_port(b.net);
		node_open(&a, 1, &s1);
		rejecter = rejecting_id == 1 ? &a : &b;
		rejected = rejecting_id == 1 ? &b : &a;
		WAIT(&a, &b, accepting.n_rejections >= 3);
		assert_int_equal(a.ups[2] + b.ups[1], 0);
		assert_int_equal(rejecting.n_rejections, 0);
		assert_int_equal(rejecting.disk_id[0], 64 + rejected->id);
		assert_int_equal(transport_disk_rejections(rejected->net, reason), 1);
		assert_non_null(strstr(reason, "has an empty disk"));
		assert_int_equal(transport_disk_rejections(rejecter->net, reason), 0);
		assert_int_equal(transport_stats(rejecter->net, rejected->id, &st), 0);
		assert_true(st.rejected_locally && !st.rejected_by_peer && !st.up);
		assert_int_equal(transport_stats(rejected->net, rejecter->id, &st), 0);
		assert_true(st.rejected_by_peer && !st.rejected_locally && !st.up);
		assert_non_null(strstr(log_text, "event=peer_disk_rejected"));
		assert_non_null(strstr(log_text, "event=disk_rejected"));
		/* Simulate an operator approving the disk. */
		rejecting.result = 0;
		WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
		assert_int_equal(transport_disk_rejections(rejected->net, reason), 0);
		assert_int_equal(send_counter(&a, 2, 0, 8), 0);
		assert_int_equal(send_counter(&b, 1, 0, 8), 0);
		WAIT(&a, &b, a.messages == 1 && b.messages == 1);
		pair_close(&a, &b);
	}
}

/* A node that is permanently rejected by one peer also disconnects from peers that accept it. */
static void test_rejected_node_disconnects_from_all_peers(void **state)
{
	struct fake_admission isolating = { .isolate_on_rejection = true },
			      rejecting = { .result = ERR_PERM };
	struct node_options s2 = n2_tls, s3 = { .cert = "n3", .peer = 1, .peer_port = 1 };
	struct node_options s1 = { .cert = "n1", .peer = 3 };
	struct err e = { 0 };
	struct node a, b, c;
	char at[32];

	(void)state;
	s1.admission = &isolating;
	s2.admission = &rejecting;
	node_open(&c, 3, &s3);
	s1.peer_port = transport_port(c.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &c, is_up(&a, 3) && is_up(&c, 1));
	assert_true(isolating.joined);
	node_open(&b, 2, &s2);
	snprintf(at, sizeof at, "127.0.0.1:%u", transport_port(b.net));
	assert_int_equal(transport_set_peer(a.net, 2, at, &e), 0);
	WAIT(&a, &b, isolating.n_rejections && a.downs[3] == 1);
	WAIT(&a, &c, c.downs[1] == 1);
	/* It is still notified of rejections, first as the connecting node and then as the
	 * accepting node. */
	isolating.result = ERR_FAULTY;
	isolating.n_rejections = 0;
	WAIT(&a, &b, isolating.n_rejections);
	node_close(&a);
	node_close(&b);
	memset(&isolating, 0, sizeof isolating);
	isolating.isolate_on_rejection = true;
	isolating.result = ERR_FAULTY;
	s2.admission = &isolating;
	s1.admission = &rejecting;
	s1.peer = 2;
	node_open(&b, 2, &s2);
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &b, isolating.n_rejections);
	rejecting.result = 0;
	rejecting.n_checks = 0;
	WAIT(&a, &b, rejecting.n_checks >= 2);
	assert_int_equal(b.ups[1], 0);
	pair_close(&a, &b);
	node_close(&c);
}

static void test_bootstrap_nodes_must_match(void **state)
{
	struct node_options s1 = { .cert = "n1", .bootstrap_nodes = 6 }, s2 = n2_tls;

	(void)state;
	s2.bootstrap_nodes = 14;
	expect_rejected(s1, s2, "rejected by the peer: node 1 has bootstrap node mask 6",
			"event=peer_rejected");
}

/* ---- Certificate reload ---- */

static int reload(struct node *n, const char *ca, const char *cert, struct err *e)
{
	char paths[3][3 * sizeof dir];
	struct tls_files files = { .ca = paths[0], .cert = paths[1], .key = paths[2] };

	snprintf(paths[0], sizeof paths[0], "%s/%s.crt", dir, ca);
	snprintf(paths[1], sizeof paths[1], "%s/%s.crt", dir, cert);
	snprintf(paths[2], sizeof paths[2], "%s/%s.key", dir, cert);
	return transport_reload(n->net, &files, e);
}

/* Reloading invalid files changes nothing. Valid files apply from the next handshake, and existing
 * connections stay up. */
static void test_certificates_can_be_reloaded(void **state)
{
	static const char *const invalid[] = { "mixed", "broken", "old1", "nosan",
					       "n2",	"x1",	  "none", "server1" };
	struct node_options s2 = n2_tls;
	struct err e = { 0 };
	struct node a, b;
	char listen[32];
	int64_t expires;
	unsigned i;

	(void)state;
	pair_open(&a, &b, true);
	snprintf(listen, sizeof listen, "127.0.0.1:%u", transport_port(b.net));
	s2.listen = listen;
	expires = transport_cert_expires(a.net);
	assert_in_range(expires - time(NULL), 9 * 86400, 10 * 86400);
	for (i = 0; i < sizeof invalid / sizeof invalid[0]; i++) {
		if (!reload(&a, "ca", invalid[i], &e))
			fail_msg("%s was accepted", invalid[i]);
		assert_non_null(strstr(e.msg, invalid[i]));
	}
	assert_int_equal(transport_cert_expires(a.net), expires);
	/* The original certificate still works for a new connection. */
	node_close(&b);
	WAIT(&a, NULL, a.downs[2] == 1);
	node_open(&b, 2, &s2);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));

	assert_int_equal(reload(&a, "ca", "later1", &e), 0);
	assert_true(transport_cert_expires(a.net) > expires);
	assert_int_equal(reload(&a, "xca", "x1", &e), 0);
	assert_int_equal(send_counter(&a, 2, 0, 8), 0);
	WAIT(&a, &b, b.messages == 1);
	assert_int_equal(a.downs[2], 1);
	node_close(&b);
	WAIT(&a, NULL, a.downs[2] == 2);
	node_open(&b, 2, &s2);
	WAIT(&a, &b,
	     strstr(log_text, "event=peer_connect_failed peer=2") &&
		     strstr(log_text, "certificate"));
	assert_int_equal(reload(&a, "ca", "n1", &e), 0);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	pair_close(&a, &b);
}

static void test_reload_without_tls_does_nothing(void **state)
{
	struct err e = { 0 };
	struct node a, b;

	(void)state;
	pair_open(&a, &b, false);
	assert_int_equal(reload(&a, "none", "none", &e), 0);
	assert_int_equal(transport_cert_expires(a.net), 0);
	pair_close(&a, &b);
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(test_certificates_can_be_reloaded, setup_one),
		cmocka_unit_test_setup(test_reload_without_tls_does_nothing, setup_one),
		cmocka_unit_test_setup(test_foreign_ca_is_rejected, setup_one),
		cmocka_unit_test_setup(test_wrong_certificate_name_is_rejected, setup_one),
		cmocka_unit_test_setup(test_other_cluster_id_is_rejected, setup_one),
		cmocka_unit_test_setup(test_unknown_node_is_rejected, setup_one),
		cmocka_unit_test_setup(test_configuration_errors_are_reported, setup_one),
		cmocka_unit_test_setup(test_invalid_frames_close_connection, setup_one),
		cmocka_unit_test_setup(test_pending_handshakes_are_limited, setup_one),
		cmocka_unit_test_setup(test_rejected_disk_connects_after_approval, setup_one),
		cmocka_unit_test_setup(test_rejected_node_disconnects_from_all_peers, setup_one),
		cmocka_unit_test_setup(test_bootstrap_nodes_must_match, setup_one),
	};

	return cmocka_run_group_tests(tests, setup_all, teardown_all);
}
