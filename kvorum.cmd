@echo off
rem The command of this clone on Windows: `.\kvorum get greeting`. It is there once `npm ci` has built it.
setlocal
if "%~1"=="serve" set NODE_OPTIONS=--max-semi-space-size=8 %NODE_OPTIONS%
node "%~dp0build\esm\cli\main.js" %*
