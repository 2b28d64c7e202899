// Loads the variables of the file .env. The scripts in package.json load this file before the service.
import { existsSync } from "node:fs";

if (existsSync(".env")) process.loadEnvFile();
