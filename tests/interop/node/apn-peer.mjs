// Sends notifications to the mock APNs in push-services.mjs with node-apn, a widely used
// client, to check that the mock behaves like the real service.
// usage: node apn-peer.mjs PORT CA KEY KID TEAM TOPIC TOKEN...
// Prints {"status", "reason"} for each device token. The status is 200 on success.
import fs from 'node:fs';
import apn from '@parse/node-apn';

const [port, ca, key, keyId, teamId, topic, ...devices] = process.argv.slice(2);
const provider = new apn.Provider({
  token: { key, keyId, teamId }, production: false, address: 'localhost', port: Number(port),
  ca: fs.readFileSync(ca),
});
const notification = new apn.Notification({ alert: 'New message', topic, badge: 1,
  pushType: 'alert', expiry: Math.floor(Date.now() / 1000) + 60 });
for (const device of devices) {
  const result = await provider.send(notification, device);
  const failed = result.failed[0];
  if (failed?.error) throw failed.error;
  console.log(JSON.stringify(failed ? { status: Number(failed.status),
    reason: failed.response.reason } : { status: 200 }));
}
await provider.shutdown();
