// Node's mysql2. run.sh has the contract.

const fs = require('node:fs');
const { setTimeout } = require('node:timers/promises');
const mysql = require('mysql2/promise');

async function main(env) {
  const db = await mysql.createConnection({
    host: '127.0.0.1',
    port: env.PORT,
    user: env.ACCOUNT,
    password: env.MYSQL_PWD,
    database: 'shop',
    ssl: env.TLS ? { ca: fs.readFileSync('cacert.pem') } : undefined,
    rowsAsArray: true,
  });
  const run = (sql, value) => (env.PREPARED ? db.execute(sql, [value]) : db.query(sql, [value]));
  const client = Number(env.CLIENT);
  await run('SET @client = ?', client);
  for (let n = 1; !fs.existsSync('stop'); n++) {
    await db.beginTransaction();
    await run(env.INSERT, n);
    await run(env.UPDATE, client);
    await db.commit();
    await setTimeout(Number(env.PAUSE_MS));
    const [[row]] = await run(env.SELECT, client);
    console.log(`round ${row.join(' ')}`);
  }
  await db.end();
}

main(process.env);
