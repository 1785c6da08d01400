import { web } from "./web.js";

const port = Number(process.env.PORT ?? 3000);
web.listen(port, "localhost", (error) => {
  if (error) throw error;
  console.log(`Listening on http://localhost:${port}`);
});
