import http from "node:http";
import knex from "knex";
import pg from "pg";

const pool = new pg.Pool(), db = knex({ client: "pg", connection: {} });

async function create() {
  const found = await pool.query("SELECT 1 FROM names WHERE name = 'hunter'"); // CHECK
  if (found.rowCount) return 409;
  await db.transaction(async (within) => {
    await within("names").insert({ name: "hunter" }); // WRITE
  });
  return 201;
}

http.createServer(async (_, reply) => reply.writeHead(await create()).end()).listen(process.env.PORT, process.env.HOST);
