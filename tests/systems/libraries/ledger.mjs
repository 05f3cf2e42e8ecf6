// A service that writes two rows in a transaction, through a pool of one connection: ledger.mjs LIBRARY LISTEN DATABASE
import http from "node:http";
import { setTimeout as pause } from "node:timers/promises";
import { drizzle } from "drizzle-orm/node-postgres";
import pg from "pg";
import postgres from "postgres";

const [library, listen, address] = process.argv.slice(2);
const url = `postgres://postgres@${address}/postgres`;

function newPool() {
  const pool = new pg.Pool({ connectionString: url, max: 1, query_timeout: 1000, connectionTimeoutMillis: 1000 });
  return pool.on("error", console.log).on("connect", (client) => client.on("error", console.log));
}

// Each returns `query`, and `transaction`, which passes its callback a function like `query`.
const libraries = {
  pg() {
    const pool = newPool();
    async function transaction(work) {
      const client = await pool.connect();
      try {
        await client.query("BEGIN");
        await work((text) => client.query(text));
        await client.query("COMMIT");
        client.release();
      } catch (error) {
        client.release(error);
        throw error;
      }
    }
    return { query: (text) => pool.query(text), transaction };
  },
  drizzle() {
    const db = drizzle(newPool());
    return {
      query: (text) => db.execute(text),
      transaction: (work) => db.transaction((tx) => work((text) => tx.execute(text))),
    };
  },
  postgres() {
    const sql = postgres(url, { max: 1, fetch_types: false });
    return {
      query: (text) => sql.unsafe(text),
      transaction: (work) => sql.begin((tx) => work((text) => tx.unsafe(text))),
    };
  },
};
const db = libraries[library]();

async function transfer(key) {
  const insert = `INSERT INTO entries VALUES (${pg.escapeLiteral(key)})`;
  let working;
  async function work(query) {
    await query(insert);
    await pause(200); // as for a call to a provider
    await query(insert);
  }
  const done = db.transaction((query) => (working = work(query)));
  // A busy service has other queries that wait for the pool.
  const other = pause(50).then(() => db.query("SELECT count(*) FROM entries"));
  const [{ status }] = await Promise.allSettled([done, other]);
  await working?.catch(console.log);
  return status === "fulfilled" ? 200 : 500;
}

const [host, port] = listen.split(":");
http
  .createServer(async (request, response) => {
    const key = new URL(request.url, "http://ledger").searchParams.get("key");
    response.writeHead(await Promise.race([transfer(key), pause(3000, 503)])).end();
  })
  .listen(port, host);
